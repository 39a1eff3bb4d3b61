"""Times and gaps: which window an answer has, and when the backups are opened."""

from contextlib import closing
from unittest.mock import Mock

import pytest

from kvshim.base.errors import CommandUsageError
from kvshim.cli.inspecting.source_options import refuse_reversed
from kvshim.inspection.history import HistoryQuery, history
from kvshim.inspection.inspector import BadName, Inspector
from kvshim.inspection.lookup import look_up
from kvshim.inspection.periods import When, window_of
from kvshim.inspection.source import Moment, NotKept, Period, Reach
from kvshim.inspection.store_source import StoreSource
from kvshim.inspection.usage import UsageQuery, usage
from tests.inspection.support import write_store
from tests.store.exchange.support import compact, open_store

HOUR = 3_600_000


class Hourly:
    """Revision n was committed at the hour n."""

    def time_of(self, revision):
        return revision * HOUR

    def revision_at(self, time_ms):
        return time_ms // HOUR


def at(revision):
    return Moment(revision, revision * HOUR)


@pytest.fixture
def inspector(tmp_path):
    """One key has the revisions 2 to 40. The store has them from 30 on, the other source all."""
    changes = [(b"/key", b"%d" % revision) for revision in range(2, 41)]
    near, far = (write_store(tmp_path / name, changes) / "kv-1.db" for name in ("near", "far"))
    with closing(open_store(near)) as store:
        compact(store, 30)
    with closing(Inspector(StoreSource(near, Hourly()), lambda: StoreSource(far, Hourly()))) as it:
        yield it


def test_the_backups_are_opened_only_for_what_the_store_lacks(inspector):
    target = inspector.select("/key")

    assert look_up(inspector, target, When(35 * HOUR + 1)).value.content == "35"
    assert len(history(inspector, HistoryQuery(target, since=When(38 * HOUR))).rows) == 2
    assert usage(inspector, UsageQuery(target)).total.writes == 10
    assert inspector.may_see_further

    assert look_up(inspector, target, When(5 * HOUR)).value.content == "5"
    assert not inspector.may_see_further


def test_history_looks_back_a_day_unless_told_otherwise(inspector):
    target = inspector.select("/key")

    usual = history(inspector, HistoryQuery(target))
    everything = history(inspector, HistoryQuery(target, since=When(0)))

    assert (usual.window.after, len(usual.rows)) == (at(16), 24)
    assert (everything.window.is_complete, len(everything.rows)) == (True, 39)
    assert usual.rows[-1].change.time_ms == 40 * HOUR


def test_names_are_found_without_a_store(tmp_path):
    """As with `--from BACKUPS`."""
    keys = [b"/k8s/namespaces/kube-system", b"greeting"]
    file = write_store(tmp_path / "data", [(key, b"") for key in keys]) / "kv-1.db"
    with closing(Inspector(None, lambda: StoreSource(file))) as inspector:
        assert inspector.select("po/a", "shop").key == b"/k8s/pods/shop/a"
        assert inspector.select("greeting").key == b"greeting"
        with pytest.raises(BadName):
            inspector.select("greting")


def test_a_day_that_is_known_only_in_part_is_not_complete(inspector):
    alone = Inspector(inspector.store)
    window = history(alone, HistoryQuery(alone.select("/key"))).window
    assert (window.after, window.is_complete) == (at(30), False)


@pytest.mark.parametrize("until", [When(35 * HOUR), When(revision=35)])
def test_a_period_that_ends_before_it_begins_is_refused(until):
    refuse_reversed(When(35 * HOUR), until, at(35))
    refuse_reversed(When(36 * HOUR), When(), at(35))  # nothing was written since
    with pytest.raises(CommandUsageError, match="--since"):
        refuse_reversed(When(36 * HOUR), until, at(35))


def test_a_write_rate_has_the_minutes_of_its_window(inspector):
    report = usage(inspector, UsageQuery(inspector.select(), since=When(20 * HOUR)))
    assert (report.total.writes, report.window.minutes) == (20, 20 * 60)


class WithGap:
    reach = Reach((Period(at(10), at(20)), Period(at(30), at(40))), "the backups")

    def moment_at(self, time_ms):
        if not self.reach.has(time_ms // HOUR):
            raise NotKept
        return at(time_ms // HOUR)


@pytest.mark.parametrize(
    ("since", "after", "is_clipped", "gaps", "hours"),
    [(5, 10, True, 1, 20), (15, 15, False, 1, 15), (25, 30, True, 0, 10), (45, 40, False, 0, 0)],
)
def test_a_window_says_what_it_lacks(since, after, is_clipped, gaps, hours):
    window = window_of(WithGap(), WithGap.reach, When(since * HOUR), at(40))

    assert (window.after, window.is_clipped, len(window.gaps)) == (at(after), is_clipped, gaps)
    assert window.minutes == (hours * 60 or None)


def test_a_window_is_clipped_if_only_the_newest_revision_has_no_time():
    """As after a restore, before the first write."""
    restored = Moment(1000)
    reach = Reach((Period(at(5), at(9)), Period(restored, restored)), "the backups")
    source = Mock(moment_at=Mock(side_effect=NotKept("too early")))
    window = window_of(source, reach, When(time_ms=HOUR), restored)
    assert (window.after, window.is_clipped) == (at(5), True)
