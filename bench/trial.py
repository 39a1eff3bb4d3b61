"""The context of one measurement round on one server: a directory, servers and the load generator.

Blocking. Owns its directory and every server that it starts. The directory is kept on failure,
because it contains the logs.
"""

import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from bench import load, usage
from bench.load import Phase
from bench.scale import Scale
from tests.support.certs import write_certs
from tests.support.datastore import Datastore, Kind

Figures = dict[str, float]

PURE = "not compiled"
"""The column of the uncompiled kvshim."""
BEFORE = "before"
"""The column of an earlier kvshim."""
TUNED = {
    "etcd-1s": (Kind.ETCD, "1s"),
    "etcd-5m": (Kind.ETCD, "5m"),
    "kvshim-5m": (Kind.KVSHIM, "5m"),
}
"""The columns of servers with another `--backend-batch-interval`."""
PURE_PROGRAM = Path(sys.prefix) / "bin" / "kvshim"


@dataclass(frozen=True, slots=True)
class Outcome:
    """Figures by name, and any other data to save."""

    figures: Figures
    details: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Trial:
    """One round on one server."""

    kind: Kind
    scale: Scale
    directory: Path
    flags: Sequence[str] = ()

    @contextmanager
    def server(self, *flags: str) -> Iterator[Datastore]:
        """Run an empty server until the block ends."""
        with Datastore(self.kind, self.directory / "plain", (*self.flags, *flags)) as datastore:
            yield datastore

    @contextmanager
    def pure_server(self, *, secure: bool = False) -> Iterator[Datastore]:
        """Like `server`, but run kvshim uncompiled, from the checkout."""
        directory = self.directory / ("pure-secure" if secure else "pure")
        certs = write_certs(self.directory / "certs") if secure else None
        program = [str(PURE_PROGRAM)] if self.kind is Kind.KVSHIM else []
        with Datastore(self.kind, directory, self.flags, tls=certs, program=program) as datastore:
            yield datastore

    @contextmanager
    def secure_server(self) -> Iterator[Datastore]:
        """Like `server`, but with TLS and mandatory client certificates."""
        certs = write_certs(self.directory / "certs")
        with Datastore(self.kind, self.directory / "secure", self.flags, tls=certs) as datastore:
            yield datastore

    def load(
        self, server: Datastore, objects: int, *phases: str, **flags: int | float | str
    ) -> dict[str, Phase]:
        """Run phases of the load generator. Its flags may be written with underscores."""
        scale = self.scale
        usual: dict[str, int | float | str] = {
            "n": objects,
            "value-bytes": scale.value_bytes,
            "watchers": scale.watchers,
            "watch-rate": scale.watch_rate,
            "watch-duration": f"{scale.watch_seconds}s",
            "list-repeats": scale.list_repeats,
            "timeout": f"{scale.timeout_seconds}s",
        }
        if self.kind is Kind.KINE:
            usual["no-versions"] = "true"
        named = {name.replace("_", "-"): value for name, value in flags.items()}
        return load.run(phases, {**usual, **named}, server.client_url, server.pid, server.tls)

    def usage(self, server: Datastore) -> usage.Usage:
        """Return the server's resource usage so far."""
        return usage.read(server.pid, server.data_dir)


@dataclass(frozen=True, slots=True)
class Contender:
    """A program under the name of its column."""

    name: str
    kind: Kind
    program: Path
    flags: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class SideBySide:
    """A round in which all servers of a measurement run at once, in the given directory."""

    run: Callable[[Scale, Sequence[Contender], Path], Sequence[Outcome]]
    with_pure: bool = False
    """Whether the uncompiled kvshim takes part too."""
    with_tuned: bool = False


SHORT_ROUNDS = 9
"""Rounds for a measurement that takes only seconds, since single rounds vary by a fifth."""


@dataclass(frozen=True, slots=True)
class Measurement:
    """An independent measurement, run for a few rounds on each of its servers."""

    name: str
    title: str
    run: Callable[[Trial], Outcome] | SideBySide
    rounds: int = 3
    rounds_full: int = 3
    """Rounds with `--full`, if this is more than `rounds`."""
    servers: Sequence[Kind] = (Kind.ETCD, Kind.KVSHIM)
    usual: bool = True
    """Whether it runs by default."""
    beside: Kind = Kind.ETCD
    """The server that kvshim is compared with."""

    def takes(self, chosen: Sequence[Kind]) -> list[Kind]:
        """Return the chosen servers that this measurement supports, in its own order."""
        if isinstance(self.run, SideBySide):  # its figures mean nothing without the others
            return list(self.servers)
        return [kind for kind in self.servers if kind in chosen]
