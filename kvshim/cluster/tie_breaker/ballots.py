"""A ballot's files at the backup destination, and the steps by which at most one voter wins it.

Each voter has a ticket. The file `claim` prevents ties, and covers stale reads. Voiding the other's
ticket covers deleted files, and stores that ignore conditions. No step depends on a clock.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import AbstractAsyncContextManager
from typing import Final, Protocol

from kvshim.cluster.membership.tie_breaker_messages import BallotState

CLAIM: Final = "claim"
VALID: Final = b"valid\n"
VOID: Final = b"void\n"


class BallotFiles(Protocol):
    """One ballot's folder. Each method has a short timeout, and raises `KvshimError`.

    A write is durable when it returns, is never repeated, and creates no folder. It may be torn.
    """

    async def read(self, name: str) -> bytes | None:
        """None if the file or the folder is missing."""
        ...

    async def create(self, name: str, data: bytes) -> bool:
        """False if the file exists."""
        ...

    async def overwrite(self, name: str, data: bytes) -> None: ...


class BallotBox(Protocol):
    """One cluster's ballots. Each method has a short timeout, and raises `KvshimError`."""

    async def is_local(self) -> bool:
        """Does this machine serve the destination? Raises for a folder on the data disk."""
        ...

    async def add(self, ballot: int) -> None:
        """Create the folder of a new ballot."""
        ...

    def open(self, ballot: int) -> AbstractAsyncContextManager[BallotFiles]:
        """All requests in this context reach the same folder, even if the mounts change."""
        ...

    async def ballots(self) -> list[int]: ...

    async def delete(self, ballot: int) -> None:
        """Delete the tickets first, then the rest."""
        ...


async def issue(files: BallotFiles, voters: Iterable[int]) -> None:
    """Create the tickets. After an error, never use this ballot: a late write could undo a void."""
    for voter in voters:
        await files.create(_ticket(voter), VALID)


async def inspect(files: BallotFiles, own: int, mark: int = 0) -> BallotState:
    """Could this voter win? Writes its `mark` too, and changes nothing that a claim reads."""
    if (state := await _read_ticket(files, own)) is not BallotState.OPEN:
        return state
    claimed = await files.read(CLAIM)
    if claimed not in (None, _name(own)):
        return BallotState.LOST
    await files.overwrite(_check(own), b"%x\n" % mark)
    return BallotState.OPEN if claimed is None else BallotState.CLAIMED


async def read_mark(files: BallotFiles, voter: int) -> int:
    """The mark of this voter's last check; 0 if there is none."""
    try:
        return int(await files.read(_check(voter)) or b"", 16)
    except ValueError:
        return 0


async def claim(files: BallotFiles, own: int, other: int) -> BallotState:
    """Returns CLAIMED if this voter has won. After an error, start over."""
    if (state := await _read_ticket(files, own)) is not BallotState.OPEN:
        return state
    if not await files.create(CLAIM, _name(own)):
        claimed = await files.read(CLAIM)
        if claimed != _name(own):
            return BallotState.LOST if claimed == _name(other) else BallotState.MISSING
    await files.overwrite(_ticket(other), VOID)
    state = await _read_ticket(files, own)
    return BallotState.CLAIMED if state is BallotState.OPEN else state


async def _read_ticket(files: BallotFiles, own: int) -> BallotState:
    ticket = await files.read(_ticket(own))
    if ticket == VALID:
        return BallotState.OPEN
    return BallotState.LOST if ticket == VOID else BallotState.MISSING


def _ticket(voter: int) -> str:
    return f"ticket-{voter:x}"


def _check(voter: int) -> str:
    return f"check-{voter:x}"


def _name(voter: int) -> bytes:
    return b"%x\n" % voter
