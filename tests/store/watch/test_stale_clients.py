"""After a repair, each client that resumes lists again, and none does so for ever."""

from kvshim.base.types import KeyRange
from kvshim.store.watch.stale_clients import RECONNECT_SECONDS, TOLD_MAX, StaleClients
from kvshim.store.watch.watcher import WatchSpec


def ends(stale, peer="host:1", key=b"k", *, start=11, present=10, now=0.0):
    spec = WatchSpec(keys=KeyRange.of(key, b""), start_revision=start)
    return stale.must_list_again(peer, spec, present, now)


def test_only_a_watch_that_continues_a_read_of_the_old_store_ends():
    assert [n for n in range(14) if ends(StaleClients(10, 0.0), start=n)] == list(range(3, 12))


def test_each_connection_is_told_once_for_each_range():
    stale, watches = StaleClients(10, 0.0), [("a:1", b"k"), ("a:1", b"l"), ("a:2", b"k")]
    assert [ends(stale, *each, present=11) for each in watches * 2] == [True] * 3 + [False] * 3


def test_script_on_an_idle_store_is_told_once():
    stale = StaleClients(10, 0.0)
    assert [ends(stale, peer) for peer in ("a:1", "a:2", "b:1")] == [True, False, True]


def test_time_and_memory_are_limited():
    stale = StaleClients(10, 0.0)
    assert not ends(stale, now=RECONNECT_SECONDS + 1)
    assert sum(ends(stale, key=b"%d" % n) for n in range(TOLD_MAX + 1)) == TOLD_MAX
