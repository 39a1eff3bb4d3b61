"""A command is reported as lost once, and only when it can no longer be committed."""

from raft.interface import Entry, Index, Term
from raft.lost_commands import KEY_BYTES, WATCH_SECONDS, WATCHED_BYTES_MAX, LostCommands


def watching(*commands: bytes) -> tuple[LostCommands, list[bytes]]:
    """Watch commands of term 1; the list gets the lost ones."""
    reported: list[bytes] = []
    lost = LostCommands(reported.extend)
    lost.watch(commands, Term(1), 0.0)
    return lost, reported


def entry(term: int, data: bytes = b"") -> Entry:
    return Entry(Index(1), Term(term), data)


def test_rest_of_a_batch_is_lost_when_the_next_term_commits() -> None:
    lost, reported = watching(b"a", b"b", b"c", b"d")
    lost.watch([b"for the next leader"], Term(2), 0.0)
    lost.committed([entry(1, b"a")])
    assert reported == []
    lost.committed([entry(1, b"b"), entry(2)])
    assert reported == [b"c", b"d"]
    lost.committed([entry(3)])
    assert reported == [b"c", b"d", b"for the next leader"]


def test_command_that_a_snapshot_may_hold_is_not_lost() -> None:
    lost, reported = watching(b"a")
    lost.skipped()
    lost.committed([entry(2)])
    assert reported == []


def test_command_is_either_refused_or_lost() -> None:
    lost, reported = watching(b"early", b"late")
    assert lost.withdraw([b"early"], Term(1))
    lost.committed([entry(2)])
    assert not lost.withdraw([b"late"], Term(1))
    assert reported == [b"late"]


def test_committed_command_is_not_mistaken_for_one_that_begins_alike() -> None:
    alike = [bytes(KEY_BYTES) + b"a", bytes(KEY_BYTES) + b"b"]
    for committed in alike:
        lost, reported = watching(*alike)
        lost.committed([entry(1, committed), entry(2)])
        assert committed not in reported


def test_watched_commands_are_limited_in_bytes_and_time() -> None:
    lost, reported = watching(bytes(WATCHED_BYTES_MAX), b"above the limit")
    lost.expire(WATCH_SECONDS)
    lost.watch([b"recent"], Term(1), 1.0)
    lost.expire(WATCH_SECONDS)
    lost.committed([entry(2)])
    assert reported == [b"recent"]
