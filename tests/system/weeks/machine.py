"""A machine with its own network, disk and clock, whose kvshim restarts as the service does.

`supervise` is called from a thread of its own, and all else from the week's.
"""

import os
import re
import shlex
import shutil
import signal
import struct
import subprocess
import tempfile
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from kvshim.base.advice import STEP_PREFIX
from kvshim.base.errors import KvshimError
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from tests.support.messages import says, wording
from tests.support.process import Server, inherited_environment
from tests.support.terminal import terminal
from tests.system.real_cuts import boot
from tests.system.real_cuts.disk import LoopDisk
from tests.system.weeks.network import Link

NAMES = "abcdefg"
COPY = "z"
"""The machine that boots from an image of another one."""

RESTART_SECONDS = 5.0
NEVER_AGAIN = 4
"""The exit code after which the service is not restarted."""

EXISTING = "--initial-cluster-state=existing"
LIBRARY = "faults.so"
_PF_EXITING = 4


class Output(NamedTuple):
    code: int | None
    """None if the command did not end."""
    stdout: str
    stderr: str

    @property
    def refusal(self) -> str:
        return "" if self.code == 0 else f"exit code {self.code}: {self.stderr or self.stdout}"


class Machine(Server):
    def __init__(self, name: str, memory: Path, logs: Path, program: Sequence[str]) -> None:
        super().__init__(logs / f"{name}.log")
        self.name, self.program, self.home = name, program, memory / name
        self.disk = LoopDisk(self.home, "ext4")
        self.data = self.disk.root / "data"
        self.link = Link(self.home / "network", (NAMES + COPY).index(name) + 1)
        self.target = f"{self.link.client_host}:2379"
        self.probe_url = f"http://{self.target}"
        self.flags: list[str] = []
        self.original_list = ""
        """The flag --initial-cluster with which it founded the cluster."""
        self.is_auto = False
        """It runs with `auto`, or with `auto-join` where `flags` forbid a new cluster."""
        self.is_enabled = False
        self.last_exit: Output | None = None
        """The last that nobody asked for, since `start`."""
        self._is_ending = False
        self._restart_at, self._log_start, self._log_read = 0.0, 0, 0
        self._boot_file = self.home / "boot_id"
        self.reboot()
        self._lock = threading.RLock()
        (self.home / "delay").touch()
        (self.home / "clock").write_bytes(bytes(8))
        self._environment = {
            "LD_PRELOAD": str(memory / LIBRARY),
            "CLOCK_SHIFT_FILE": str(self.home / "clock"),
            "SYNC_DELAY_FILE": str(self.home / "delay"),
            "XDG_RUNTIME_DIR": str(self.home),
            "TMPDIR": str(self.home),
        }
        self.set_flags(
            f"--name={name}",
            f"--data-dir={self.data}",
            f"--listen-client-urls=http://{self.target}",
            f"--advertise-client-urls=http://{self.target}",
        )

    def set_flags(self, *flags: str) -> None:
        """Each replaces its old value."""
        by_name = {flag.partition("=")[0]: flag for flag in (*self.flags, *flags)}
        self.flags = list(by_name.values())

    @property
    def peer_flags(self) -> str:
        return " ".join(flag for flag in self.flags if "-peer-urls=" in flag)

    def shift_clock(self, seconds: int) -> None:
        with (self.home / "clock").open("r+b") as file:
            file.write(struct.pack("q", seconds))

    def delay_syncs(self, seconds: float) -> None:
        os.truncate(self.home / "delay", int(seconds * 1000))

    def reboot(self) -> None:
        """Its next process sees another boot id. The caller has ended the last one."""
        boot.reboot(self._boot_file)

    def erase(self) -> None:
        shutil.rmtree(self.data, ignore_errors=True)

    def move_data_aside(self) -> Path:
        aside = Path(tempfile.mkdtemp(prefix="data.old-", dir=self.disk.root))
        return self.data.replace(aside) if self.data.exists() else aside

    # -- the service

    @property
    def is_stuck(self) -> bool:
        """Should the process have ended, but waits in a call to a file system?"""
        process = self.process
        if process is None or process.poll() is not None:
            return False
        with suppress(OSError):
            flags = int(Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()[6])
            waits_in = Path(f"/proc/{process.pid}/wchan").read_text()
            return self._is_ending or bool(flags & _PF_EXITING and waits_in != "0")
        return False

    @property
    def output(self) -> str:
        """The log of the latest process."""
        return self.log.read_bytes()[self._log_start :].decode(errors="replace")

    def new_lines(self) -> str:
        """What its processes have logged since the last call."""
        with suppress(FileNotFoundError), self.log.open("rb") as log:
            log.seek(self._log_read)
            lines = b"".join(log.read().rpartition(b"\n")[:2])
            self._log_read += len(lines)
            return lines.decode(errors="replace")
        return ""

    def start(self) -> None:
        with self._lock:
            self.is_enabled, self.last_exit, self._restart_at = True, None, 0.0
            if self.process is None:
                self._launch()

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        with self._lock:
            self.is_enabled, process = False, self.process
            if process is None:
                return
            self._is_ending = True
        with suppress(subprocess.TimeoutExpired):
            process.send_signal(how)
            process.wait(30 if how is signal.SIGTERM else 0)
        with suppress(ProcessLookupError, subprocess.TimeoutExpired):
            os.killpg(process.pid, signal.SIGKILL)
            process.wait(5)

    def crash(self) -> None:
        self.stop(signal.SIGKILL)

    def supervise(self) -> Output | None:
        """Start the process when that is due. Returns an exit that nobody asked for, once."""
        with self._lock:
            if self.process is not None and not self.running:
                code, self.process = self.process.returncode, None
                if not self._is_ending:
                    errors = re.findall(rf"(?m)^kvshim: (.*(?:\n{STEP_PREFIX}.*)*)", self.output)
                    self.last_exit = Output(code, "", errors[-1] if errors else "")
                    self.is_enabled = code != NEVER_AGAIN
                    self._restart_at = time.monotonic() + RESTART_SECONDS
                    return self.last_exit
            if self.process is None and self.is_enabled and time.monotonic() >= self._restart_at:
                self._launch()
        return None

    def _launch(self) -> None:
        self._log_start = self.log.stat().st_size if self.log.exists() else 0
        self._is_ending = False
        command = [*self.link.enter, *boot.in_boot(self._boot_file), *self.program, *self.flags]
        if self.is_auto:
            command.append("--initial-cluster-state=auto" + "-join" * (EXISTING in self.flags))
        self.spawn(command, self._environment, process_group=0, cwd=self.home)

    # -- commands

    def run(self, line: str, seconds: float = 90) -> Output:
        """Run a `kvshim` command, and answer yes. One that hangs on the share is left behind."""
        environment = inherited_environment() | self._environment
        if "--data-dir" not in line:
            environment["ETCD_DATA_DIR"] = str(self.data)
        with (
            terminal() as stdin,
            tempfile.TemporaryFile("w+") as stdout,
            tempfile.TemporaryFile("w+") as stderr,
        ):
            process = subprocess.Popen(
                [*self.link.enter, *self.program, *shlex.split(line)[1:]],
                stdin=stdin,
                stdout=stdout,
                stderr=stderr,
                env=environment,
                cwd=self.home,
            )
            with suppress(subprocess.TimeoutExpired):
                process.wait(seconds)
            process.kill()
            stdout.seek(0)
            stderr.seek(0)
            output = Output(process.returncode, stdout.read(), stderr.read())
        self._record(f"{line} [{output.code}]\n{output.stdout}{output.stderr}")
        return output

    def status(self) -> dict[str, Any]:
        """What `kvshim status -o json` prints; empty if the node does not answer.

        It asks as that command does, whose start would cost more CPU than the rest of a week.
        """
        try:
            status = AdminClient(self.data / SOCKET_NAME).call_json("status")
        except KvshimError, OSError:
            return {}
        self._record(f"status: {status['quorum']} {status['causes']}")
        return status

    @property
    def is_waiting(self) -> bool:
        """Does the node refuse to serve because its data is outdated?"""
        try:
            AdminClient(self.data / SOCKET_NAME).call_json("status")
        except (KvshimError, OSError) as error:
            return says(error, wording("outdated.waiting"))
        return False

    def _record(self, text: str) -> None:
        with self.log.with_name("commands.log").open("a") as log:
            print(time.strftime("%T"), f"{self.name}$ {text}", file=log)
