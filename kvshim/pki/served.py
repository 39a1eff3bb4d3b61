"""The certificates that a node presents, which may be older than their files. Any thread."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from kvshim.pki.refused import RefusedCertificates


@dataclass(frozen=True, slots=True)
class Served:
    """What the next handshake presents. `failure` says why changed files are not in use."""

    file: Path
    pem: bytes
    failure: str
    ca_file: Path | None = None
    trusted: bytes = b""
    """The text of `ca_file` that is in use."""


class ServedCertificates:
    """Listeners and diallers add themselves; the status and the metrics ask them."""

    def __init__(self) -> None:
        self._sources: list[Callable[[], Served]] = []
        self.refusals = RefusedCertificates()
        """The other sides' certificates that they have refused. Event loop only."""

    def add(self, source: Callable[[], Served]) -> None:
        self._sources.append(source)

    def current(self) -> list[Served]:
        """Each certificate once. Loads renewed files, as a handshake would."""
        return list(dict.fromkeys(source() for source in self._sources))
