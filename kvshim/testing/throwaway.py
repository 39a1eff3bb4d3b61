"""A throw-away server: on a free loopback port, with a temporary directory.

Only one thread at a time may use a `Server`.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from kvshim.testing import environment, process
from kvshim.testing.plan import ServerPlan, plan
from kvshim.testing.ports import reserved_port
from kvshim.testing.process import ServerError

__all__ = ["Server", "ServerError", "cluster", "server"]


class Server:
    """A running server, made by `server()`."""

    def __init__(self, plan: ServerPlan, directory: Path, *, keeps_data: bool = False) -> None:
        """With `keeps_data` the data is never removed, because other members rely on it."""
        self._plan = plan
        self._directory = directory
        self._keeps_data = keeps_data or not plan.data_dir.is_relative_to(directory)
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def endpoint(self) -> str:
        """`http://127.0.0.1:PORT`, the form that etcdctl and most clients take."""
        return self._plan.endpoint

    @property
    def host(self) -> str:
        return self._plan.host

    @property
    def port(self) -> int:
        return self._plan.port

    @property
    def data_dir(self) -> Path:
        return self._plan.data_dir

    @property
    def environment(self) -> dict[str, str]:
        """This process's environment with the endpoint in the variables that etcdctl and others
        read.

        For `subprocess.run(..., env=etcd.environment)`.
        """
        return environment.for_command(self.endpoint)

    @property
    def log(self) -> str:
        """The server's log."""
        return process.log_of(self._directory).read_text(errors="replace")

    def start(self) -> None:
        """Start again after `stop`, with the same port and data. Raises `ServerError`."""
        if self._process is None or self._process.poll() is not None:
            self._process = process.start(self._plan.flags, self._directory)

    def stop(self) -> None:
        """Stop the server. Clients cannot connect until `start`. The data stays."""
        if self._process is not None:
            process.stop(self._process)

    def restart(self) -> None:
        self.stop()
        self.start()

    def check(self) -> None:
        """Raise `ServerError` if the server has exited unexpectedly, even if `stop` followed."""
        if self._process is not None and self._process.poll():
            raise ServerError(f"the server has exited: {process.exit_reason(self._directory)}")

    def clear(self) -> None:
        """Delete all keys, leases, users and roles, in milliseconds.

        If that fails, for example because a login is required, a new server replaces this one on
        the same port. The caller's own data directory, and that of a cluster's member, are never
        removed: then a `ServerError` is raised.
        """
        from kvshim.testing.reset import ClearError, clear

        try:
            self.start()  # if it was left stopped
            clear(self.endpoint)
        except (ClearError, ServerError) as error:
            if self._keeps_data:
                raise ServerError(f"cannot clear the server: {error}") from error
            self.stop()
            shutil.rmtree(self.data_dir)
            self.start()


@contextmanager
def server(*flags: str, data_dir: str | os.PathLike[str] | None = None) -> Iterator[Server]:
    """Run a server inside the block. `flags` are those of `kvshim`.

    The server is ready when the block begins. At its end, or when this process ends for any reason,
    the server ends and its data is removed; `data_dir` keeps the data. Raises `ServerError`, and
    `ConfigError` for impossible flags.
    """
    with TemporaryDirectory(prefix="kvshim-") as name, reserved_port() as port:
        directory = Path(name)
        etcd = Server(plan(flags, port, Path(data_dir or directory / "data")), directory)
        try:
            etcd.start()
            yield etcd
        finally:
            etcd.stop()


@contextmanager
def cluster(size: int, *flags: str) -> Iterator[list[Server]]:
    """Run a cluster of `size` members inside the block, as `server` does a single one."""
    with ExitStack() as stack:
        directories = [
            Path(stack.enter_context(TemporaryDirectory(prefix="kvshim-"))) for _ in range(size)
        ]
        peers = [f"http://127.0.0.1:{stack.enter_context(reserved_port())}" for _ in range(size)]
        names = [f"member-{number}" for number in range(1, size + 1)]
        initial_cluster = ",".join(
            f"{name}={peer}" for name, peer in zip(names, peers, strict=True)
        )
        members = []
        for name, peer, directory in zip(names, peers, directories, strict=True):
            own = (
                f"--name={name}",
                f"--listen-peer-urls={peer}",
                f"--initial-advertise-peer-urls={peer}",
                f"--initial-cluster={initial_cluster}",
            )
            port = stack.enter_context(reserved_port())
            planned = plan((*flags, *own), port, directory / "data")
            members.append(Server(planned, directory, keeps_data=True))
        with ThreadPoolExecutor(size) as threads:  # none is ready without the others
            try:
                list(threads.map(Server.start, members))
                yield members
            finally:
                list(threads.map(Server.stop, members))
