"""One node that takes etcd's flags: its addresses, its files, its command line and its signals.

`Datastore`, a cluster's `Member` and a joined `Node` add only how they find their peers, and what a
start waits for. Blocking; used from the test's thread.
"""

import signal
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.support.process import Server, http_get

PAGE_SECONDS_MAX = 10.0


class Launcher(Server):
    """A name, a data directory and three ports, which a restart keeps. Subclasses set them."""

    name: str
    directory: Path
    client_port: int
    peer_port: int
    metrics_port: int
    flags: Sequence[str] = ()
    """They follow the usual flags, and so replace them."""
    program: Sequence[str] = ()
    """The command to run instead of the usual binary: another version, or a wrapper."""
    launcher: Sequence[str] = ()
    """A prefix of the command, for example to enter a network namespace."""
    host: str = "127.0.0.1"
    client_scheme: str = "http"
    peer_scheme: str = "http"
    paused: bool = False

    @property
    def target(self) -> str:
        """The client address in the form that gRPC libraries take."""
        return f"{self.host}:{self.client_port}"

    @property
    def client_url(self) -> str:
        return f"{self.client_scheme}://{self.target}"

    @property
    def peer_url(self) -> str:
        """The address at which the other members reach this one."""
        return f"{self.peer_scheme}://{self.host}:{self.peer_port}"

    @property
    def metrics_url(self) -> str:
        return f"http://{self.host}:{self.metrics_port}"

    @property
    def data_dir(self) -> Path:
        return self.directory / "data"

    @property
    def log(self) -> Path:
        return self.directory / "server.log"

    def usual_flags(self, peer_flags: Mapping[str, object] | None = None) -> dict[str, object]:
        """The flags that every node has, with those for its peers, by name."""
        return {
            "name": self.name,
            "data-dir": self.data_dir,
            "listen-client-urls": self.client_url,
            "advertise-client-urls": self.client_url,
            **(peer_flags or {}),
            "listen-metrics-urls": self.metrics_url,
        }

    def command_line(self, binary: Path, flags: Mapping[str, object]) -> list[str]:
        return [*self.launcher, *(self.program or [str(binary)]), *as_words(flags), *self.flags]

    def kill(self) -> None:
        super().kill()
        self.paused = False

    def pause(self) -> None:
        """SIGSTOP."""
        self.send_signal(signal.SIGSTOP)
        self.paused = True

    def resume(self) -> None:
        """SIGCONT."""
        self.send_signal(signal.SIGCONT)
        self.paused = False

    def page(self, path: str) -> tuple[int, str]:
        """Status and body of a page on the metrics address."""
        return http_get(self.metrics_url + path, PAGE_SECONDS_MAX)


def as_words(flags: Mapping[str, object]) -> list[str]:
    """Flags as they appear in a command line."""
    return [f"--{name}={value}" for name, value in flags.items()]
