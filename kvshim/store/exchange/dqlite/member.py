"""Rebuilds kine's SQLite file from the directory of a stopped, killed or damaged Dqlite member.

The log holds whole pages, so a database is a snapshot with the later entries written over it. Of
all such databases, the newest one that passes SQLite's integrity check is taken. If the directory
shows that later entries existed, that is a loss, and the caller decides whether to accept it.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from kvshim.base.errors import KvshimError
from kvshim.base.files import create_private
from kvshim.store.backend.kine_scratch import intact_revision, last_assigned_revision
from kvshim.store.exchange.dqlite.directory import (
    DqliteFiles,
    DqliteSnapshot,
    cluster_identity,
    fingerprint,
    own_id,
    refuse_running,
    unreadable,
)
from kvshim.store.exchange.dqlite.encoding import DqliteDamage, parse_pages, rows_within
from kvshim.store.exchange.dqlite.log import DqliteLog
from kvshim.store.exchange.dqlite.segment import COMMAND
from kvshim.store.exchange.dqlite.snapshot import (
    extract,
    has_checksum,
    snapshot_voters,
    write_pages,
)

_UNJOINED_ADDRESS: Final = "127.0.0.1:19001"
"""Of a MicroK8s node that no other node can reach, and so has the only copy."""


class UnreadableDqlite(KvshimError):
    """No data can be saved from a directory."""


@dataclass(frozen=True, slots=True)
class DqliteMember:
    """A member as of the last entry that could be saved."""

    directory: Path
    cluster: str
    """Equal for the members of one cluster; empty if unknown."""
    member_id: int | None
    """The first member of every cluster has the same one."""
    voters: Mapping[int, str]
    """Addresses by id; empty if unknown."""
    last_term: int
    last_index: int
    revision: int
    loss: str
    """Why later entries cannot be saved; empty if there are none."""
    notes: tuple[str, ...]
    """Sentences about findings that do not prevent an import."""


class _Attempt(NamedTuple):
    snapshot: DqliteSnapshot | None
    indexes: range

    @property
    def last(self) -> int:
        return self.indexes.stop - 1


def read_member(
    directory: Path, target: Path, advance: Callable[[float, float], None] = lambda *_: None
) -> DqliteMember:
    """Write all data that can be saved to `target`. `advance` gets the work done, and its total.

    Raises `UnreadableDqlite`, `KvshimError`, and `OSError` for the target.
    """
    refuse_running(directory)
    return _Rebuilder(directory, target, advance).run()


class _Rebuilder:
    def __init__(
        self, directory: Path, target: Path, advance: Callable[[float, float], None]
    ) -> None:
        self._directory, self._target, self._advance = directory, target, advance
        self._before = fingerprint(directory)
        try:
            self._files = DqliteFiles(directory)
        except OSError as error:
            raise unreadable(directory, error) from error
        self._done, self._total = 0, sum(size for size, _ in self._before.values())
        self._log = DqliteLog(self._files, self._on_read)
        self._damaged: dict[DqliteSnapshot, str] = {}

    def run(self) -> DqliteMember:
        member = next(filter(None, map(self._try, self._attempts())), None)
        if fingerprint(self._directory) != self._before:
            raise KvshimError(
                f"{self._directory} changed while it was being read: stop Dqlite, and try again"
            )
        if member is None:
            reason = (
                " and ".join(self._damaged.values())
                or self._log.obstacle(self._log.reach(0, 0) + 1, 0)
                or "it has no intact Kubernetes database (a spare member keeps none)"
            )
            raise UnreadableDqlite(
                f"no data can be saved from {self._directory}, because {reason}: use the"
                " directory of another member, or an archive of `microk8s dbctl backup`"
            )
        return member

    def _attempts(self) -> list[_Attempt]:
        """The newest result first, and for each result the newest snapshot first."""
        attempts = []
        for snapshot in (*reversed(self._files.snapshots), None):
            base, term = (snapshot.last, snapshot.term) if snapshot else (0, 0)
            reach = self._log.reach(base, term)
            ends = {reach, min(reach, self._files.last_named), base}
            attempts += [_Attempt(snapshot, range(base + 1, end + 1)) for end in ends if end]
        return sorted(attempts, key=lambda attempt: -attempt.last)

    def _try(self, attempt: _Attempt) -> DqliteMember | None:
        snapshot, indexes = attempt
        if snapshot in self._damaged:
            return None
        try:
            self._write(attempt)
        except DqliteDamage:
            return None
        if (revision := intact_revision(self._target)) is not None:
            return self._describe(attempt, revision)
        if snapshot and not indexes:
            self._damaged[snapshot] = f"{snapshot.path.name} holds no intact Kubernetes database"
        return None

    def _write(self, attempt: _Attempt) -> None:
        snapshot, indexes = attempt
        with create_private(self._target) as database:
            if snapshot:
                try:
                    extract(snapshot.path, database, self._target.parent, self._on_read)
                except DqliteDamage as damage:
                    self._damaged[snapshot] = f"{snapshot.path.name} is damaged ({damage})"
                    raise
            first_open = min(indexes.stop, self._files.last_named + 1)
            for index in range(indexes.start, first_open):
                self._apply(index, database)
            self._apply_open(iter(range(first_open, indexes.stop)), database)

    def _apply_open(self, indexes: Iterator[int], database: BinaryIO) -> None:
        """Open segments have no indexes, and SQLite's check can miss a gap before them.

        So the first entry that raises the revision must itself hold the rows of the new revisions.
        """
        database.flush()
        before = last_assigned_revision(self._target)
        for index in indexes:
            rows = rows_within(self._apply(index, database))
            database.flush()
            if new := range(before + 1, last_assigned_revision(self._target) + 1):
                if not all(revision in rows for revision in new):
                    raise DqliteDamage("revisions are missing")
                break
        for index in indexes:
            self._apply(index, database)

    def _apply(self, index: int, database: BinaryIO) -> dict[int, memoryview]:
        if self._log.entries[index].kind != COMMAND:
            return {}
        pages = parse_pages(self._log.payload(index))
        write_pages(database, pages, len(pages))
        return pages

    def _describe(self, attempt: _Attempt, revision: int) -> DqliteMember:
        snapshot, last = attempt.snapshot, attempt.last
        term = snapshot.term if snapshot and not attempt.indexes else self._log.entries[last].term
        loss = ""
        if obstacle := self._log.obstacle(last + 1, revision):
            newer = [reason for file, reason in self._damaged.items() if file.last > last]
            lost = max(self._log.last, last + 1, *self._files.set_aside.values()) - last
            loss = (
                f"{' and '.join([*newer, obstacle])}, so the last entry that can be saved is"
                f" {last} (revision {revision}), and {lost} or more later entries are lost"
            )
        voters, member = self._voters(last), own_id(self._directory)
        if member is None and list(voters.values()) == [_UNJOINED_ADDRESS]:
            (member,) = voters
        return DqliteMember(
            directory=self._directory,
            cluster=cluster_identity(self._directory),
            member_id=member,
            voters=voters,
            last_term=term,
            last_index=last,
            revision=revision,
            loss=loss,
            notes=tuple(self._notes(attempt)),
        )

    def _voters(self, last: int) -> dict[int, str]:
        """The newest configuration, unless a lost entry may have changed it."""
        snapshots = {snapshot.last: snapshot.path for snapshot in self._files.snapshots}
        for index in range(last, 0, -1):
            if index in snapshots and (voters := snapshot_voters(snapshots[index])):
                return voters
            if (entry := self._log.entries.get(index)) is None:
                break
            if entry.voters is not None:
                return entry.voters
        return {}

    def _notes(self, attempt: _Attempt) -> Iterator[str]:
        damaged: list[tuple[int, Path]] = [(file.last, file.path) for file in self._damaged]
        damaged += [(file.last, file.path) for file in self._log.damaged]
        for last, path in damaged:
            if last <= attempt.last:
                yield f"{path} is damaged, but other files hold the same data."
        if path_written := self._log.interrupted:
            yield f"{path_written} ends in an interrupted write, which was skipped."
        if attempt.snapshot and not has_checksum(attempt.snapshot.path):
            yield f"{attempt.snapshot.path} has no checksum, so only its structure was verified."
        if self._files.set_aside:
            yield (
                f"Dqlite discarded the files corrupt-* in {self._directory} at an earlier start."
                " They were not imported."
            )

    def _on_read(self, size: int) -> None:
        self._done += size
        self._advance(min(self._done, self._total), self._total)
