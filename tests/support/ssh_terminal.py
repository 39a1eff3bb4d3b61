"""A command on a terminal of its own, to which all can happen that happens to an ssh login."""

import os
import select
import subprocess
import termios
from contextlib import suppress

from tests.support.waiting import wait_until


class SshTerminal:
    def __init__(self, *command, prefix=(), env=None):
        """`prefix` enters another machine."""
        self._keys, self._device = os.openpty()
        self._shown = b""
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), self._device)
        self._process = subprocess.Popen(
            [*prefix, "setsid", "--ctty", *command], env=env, **streams
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        self.hang_up()
        os.close(self._device)

    def kill(self):
        self._process.kill()
        self._process.wait()

    @property
    def shown(self):
        with suppress(OSError):
            while self._keys and select.select([self._keys], [], [], 0)[0]:
                self._shown += os.read(self._keys, 1 << 16)
        return self._shown.decode().replace("\r\n", "\n")

    def press(self, keys):
        os.write(self._keys, keys.encode())

    def hang_up(self):
        if self._keys:
            os.close(self._keys)
            self._keys = None

    def stop_reading(self):
        """Each write blocks from now on, as on a full terminal."""
        termios.tcflow(self._device, termios.TCOOFF)

    def read_again(self):
        termios.tcflow(self._device, termios.TCOON)

    def wait_for(self, condition, seconds=120):
        return wait_until(
            lambda: self.shown is not None and condition(), seconds, lambda: self.shown
        )

    def exit_code(self):
        self.wait_for(lambda: self._process.poll() is not None)
        return self._process.returncode
