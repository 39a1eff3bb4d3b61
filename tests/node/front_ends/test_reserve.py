"""Front ends above their quota behave as members do."""

import pytest

from tests.support.waiting import wait_until
from tests.system.cluster.runaway import (
    POD,
    QUOTA,
    VALUE,
    WIDGETS,
    assert_only_widgets_are_refused,
    pile_up,
    rewrite,
    takes,
)


def test_front_end_that_starts_in_the_reserve_refuses_only_the_runaway(start):
    first = start(QUOTA).client
    pile_up(first)
    first.put(POD, VALUE)  # the caches' sizes differ by some pages
    assert_only_widgets_are_refused(start(QUOTA).client)
    assert_only_widgets_are_refused(first)


@pytest.mark.nightly(part="databases")
def test_front_end_that_does_not_write_the_log_compacts_at_its_quota(start):
    start()
    second = start(QUOTA)
    etcd = second.client
    rewrite(etcd)
    assert_only_widgets_are_refused(etcd)
    wait_until(lambda: takes(etcd, WIDGETS + b"0", VALUE), 90, second.tail, every=0.5)
