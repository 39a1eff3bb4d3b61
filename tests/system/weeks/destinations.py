"""Where a week's backups and ballots go: a share, or a bucket with encrypted backups."""

import asyncio
import os
import shutil
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

from pyrage import x25519

from conformance.backup.relay import ConnectionFault, Relay, http_answer
from tests.support.datastore import BUILD_DIR
from tests.support.hung_share import Share
from tests.support.process import Server, accepts
from tests.support.waiting import WaitTimeout, wait_until
from tests.system.weeks.network import OWN_HOST, run

S3_SERVER = BUILD_DIR / "gofakes3"
_PORT = 9000
_FULL = http_answer("507 Insufficient Storage", "XMinioStorageFull", "Connection: close")


class BackupShare(Share):
    """`flags` are for nodes, and `source` is for `kvshim restore`."""

    def __init__(self, memory: Path) -> None:
        super().__init__(memory)
        self.url = str(self.path)
        self.flags = (f"--backup-to={self.url}",)
        self.source = f"--from {self.url}"
        run("mount", "--mkdir", "-t", "tmpfs", "-o", "size=2g", "nas", self.server)
        self.__enter__()

    @contextmanager
    def down(self) -> Iterator[None]:
        self.disconnect()
        yield
        self.mount_afresh()

    @contextmanager
    def full(self) -> Iterator[None]:
        used, filler = shutil.disk_usage(self.server).used, self.server / "filler"
        run("mount", "-o", f"remount,size={used + (32 << 20)}", self.server)
        with suppress(OSError):
            filler.write_bytes(bytes(64 << 20))
        yield
        filler.unlink()
        run("mount", "-o", "remount,size=2g", self.server)

    @contextmanager
    def hung(self) -> Iterator[None]:
        """From the middle of an upload, if there is one."""
        with suppress(WaitTimeout):
            wait_until(lambda: any(self.server.glob("unfinished/*")), 3, every=0.005)
        self.hang()
        yield
        self.resume()


class BackupBucket:
    """Like `BackupShare`. Nodes reach it at `host`, through a relay with a thread of its own."""

    def __init__(self, memory: Path, logs: Path, host: str) -> None:
        (key := memory / "backup.key").touch(0o600)
        key.write_text(f"{x25519.Identity.generate()}\n")
        self.url = "s3://backups/week"
        self.flags = (f"--backup-to={self.url}", f"--backup-key-file={key}")
        self.source = f"--from {self.url} --key-file {key}"
        # For every process of the week: one without credentials would ask a cloud for them.
        os.environ.update(
            AWS_ACCESS_KEY_ID="test-id",
            AWS_SECRET_ACCESS_KEY="test-secret",
            AWS_ENDPOINT_URL=f"http://{host}:{_PORT}",
        )
        self._server, self._relay, self._is_full = Server(logs / "bucket.txt"), Relay(_PORT), False
        options = f"-host 127.0.0.1:{_PORT} -backend memory -initialbucket backups -quiet"
        self._server.spawn([S3_SERVER, *options.split()])
        self._server.wait_started(lambda: accepts(_PORT))
        self._loop = asyncio.new_event_loop()
        self._loop.run_until_complete(asyncio.start_server(self._serve, OWN_HOST, _PORT))
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    @contextmanager
    def down(self) -> Iterator[None]:
        self._loop.call_soon_threadsafe(self._relay.set_fault, ConnectionFault(cut_after=0))
        yield
        self._loop.call_soon_threadsafe(self._relay.set_fault, ConnectionFault())

    @contextmanager
    def full(self) -> Iterator[None]:
        """Only uploads fail."""
        self._is_full = True
        yield
        self._is_full = False

    @contextmanager
    def hung(self) -> Iterator[None]:
        """Requests take effect afterwards, even if their senders have given up."""
        self._server.send_signal(signal.SIGSTOP)
        yield
        self._server.send_signal(signal.SIGCONT)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async def read(size: int) -> bytes:
            data = await reader.read(size)
            if self._is_full and data.startswith(b"PUT /"):
                writer.write(_FULL)
                await reader.read()
                return b""
            return data

        await self._relay.serve(SimpleNamespace(read=read), writer)
