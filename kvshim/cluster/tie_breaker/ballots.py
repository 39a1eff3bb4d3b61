"""A ballot's files at the backup destination, and the steps by which at most one voter wins it.

Each voter has a ticket. The file `claim` prevents ties, and covers stale reads. Voiding the other's
ticket covers deleted files, and stores that ignore conditions. No step depends on a clock.
"""

from collections.abc import Iterable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from typing import Final, Protocol

from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.tie_breaker_messages import BallotState

CLAIM: Final = "claim"
VALID: Final = b"valid\n"
VOID: Final = b"void\n"


class BallotFiles(Protocol):
    """One ballot's folder. Each method has a short timeout, and raises `KvshimError`.

    A write is durable when it returns, is never repeated, and creates no folder. It may be torn.
    """

    async def read(self, name: str) -> bytes | None:
        """The file's content; None if the file or the folder is missing."""
        ...

    async def create(self, name: str, data: bytes) -> bool:
        """Create a file. Returns False, and changes nothing, if it exists."""
        ...

    async def overwrite(self, name: str, data: bytes) -> None: ...

    async def sync(self, name: str) -> None:
        """Make a file durable as it was read. Needs no free space."""
        ...

    async def rehearse(self, name: str, data: bytes, tickets: Sequence[str]) -> None:
        """Overwrite a file that no claim reads; only this write may be repeated.

        Fails if a claim could not create its file, or overwrite these tickets.
        """
        ...


class BallotBox(Protocol):
    """One cluster's ballots. Each method has a short timeout, and raises `KvshimError`."""

    async def lookup_seconds(self) -> float:
        """How much longer a new connection may take now, because DNS is slow."""
        return 0.0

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


async def inspect(files: BallotFiles, own: int) -> BallotState:
    """Could this voter win, if its writes succeed? Only reads."""
    if (state := await _read_ticket(files, own)) is not BallotState.OPEN:
        return state
    claimed = await files.read(CLAIM)
    if claimed is None:
        return BallotState.OPEN
    return BallotState.CLAIMED if claimed == _name(own) else BallotState.LOST


async def write_mark(files: BallotFiles, own: int, others: Iterable[int], mark: int) -> None:
    """Record a check. Raises unless this voter could write a claim against all `others`."""
    await files.rehearse(_check(own), b"%x\n" % mark, [_ticket(other) for other in others])


async def read_mark(files: BallotFiles, voter: int) -> int:
    """The mark of this voter's last check; 0 if there is none."""
    try:
        return int(await files.read(_check(voter)) or b"", 16)
    except ValueError:
        return 0


async def claim(files: BallotFiles, own: int, other: int) -> BallotState:
    """Try to win the ballot. Returns CLAIMED if this voter has won. After an error, start over."""
    if (state := await _read_ticket(files, own)) is not BallotState.OPEN:
        return state
    try:
        if not await files.create(CLAIM, _name(own)):
            claimed = await files.read(CLAIM)
            if claimed != _name(own):
                return BallotState.LOST if claimed == _name(other) else BallotState.MISSING
        await files.overwrite(_ticket(other), VOID)
    except KvshimError:
        if not await _was_written(files, own, other):
            raise
    state = await _read_ticket(files, own)
    return BallotState.CLAIMED if state is BallotState.OPEN else state


async def _was_written(files: BallotFiles, own: int, other: int) -> bool:
    """Did an earlier attempt make both writes? Then a full destination does not stop the winner."""
    with suppress(KvshimError):
        if await files.read(CLAIM) == _name(own) and await files.read(_ticket(other)) == VOID:
            await files.sync(_ticket(other))
            return True
    return False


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
