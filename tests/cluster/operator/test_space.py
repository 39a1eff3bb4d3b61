"""A store that fills up: the forecast, the causes, and when they are sent."""

import asyncio
from contextlib import closing
from types import SimpleNamespace

import pytest

from kvshim.admin.space import KeyGroup, SpaceReport
from kvshim.admin.status import Cause, Severity
from kvshim.cluster.operator import space_watch
from kvshim.cluster.operator.cluster_facts import ClusterFacts, MemberFacts, StoreFacts
from kvshim.cluster.operator.diagnosis import diagnose
from kvshim.cluster.operator.growth import Growth
from kvshim.cluster.upkeep.reserve import ReserveState
from kvshim.config.loading import load
from kvshim.notifications.messages import Occasion, compose
from kvshim.notifications.problems import observation_of
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.backend.disk_reserve import DiskUsage
from tests.store.exchange.support import change, open_store
from tests.support.messages import says, wording

MIB = 1 << 20
PODS = KeyGroup(resource="pods", keys=9, live_bytes=80 * MIB, history_bytes=0, is_history=False)


def diagnosis(in_use, space, free=9000, answering=3, **facts):
    """Of three members with a quota of 100 MiB."""
    members = [MemberFacts(number, str(number), True, True) for number in (1, 2, 3)]
    disk = DiskUsage(free * MIB, 9000 * MIB)
    stores = [StoreFacts(m.id, m.name, in_use * MIB, 100 * MIB, disk, space) for m in members]
    return diagnose(ClusterFacts(members, 1, True, True, stores=stores[:answering], **facts))


def observed(health):
    view = SimpleNamespace(members=[], member_id=1)
    return observation_of(SimpleNamespace(health=health, view=view))


@pytest.mark.parametrize(
    ("mib_at", "first_minute"),
    [
        pytest.param(lambda m: 2 * m, 59, id="steady"),
        pytest.param(lambda m: 2 * m + m % 5 * 40, 59, id="steady under compactions"),
        pytest.param(lambda m: m // 60 * 120, 359, id="hourly job"),
        pytest.param(lambda m: m // 2, None, id="full in three days"),
        pytest.param(lambda m: m % 5 * 200, None, id="compactions"),
        pytest.param(lambda m: m // 10 + 1200 * (m > 70), None, id="import"),
        pytest.param(lambda m: m // 10 + 40 * min(max(m - 70, 0), 25), None, id="long install"),
    ],
)
def test_only_steady_growth_raises_a_forecast(mib_at, first_minute):
    growth, raised = Growth(), []
    for minute in range(600):
        growth.add(mib_at(minute) * MIB, minute)
        if growth.forecast(2048 * MIB):
            raised.append(minute)
    assert raised == (list(range(first_minute, 600)) if first_minute else [])


@pytest.mark.parametrize(
    ("key", "flags", "advised"),
    [
        ("/registry/pods/shop/{}", [], "kvshim select pods"),
        ("/registry/pods/shop/web", [], "--auto-compaction-retention=1h"),
        ("/service/db/leader", [], "--auto-compaction-retention=1h"),
        ("/service/db/leader", ["--auto-compaction-retention=1h"], None),
    ],
)
async def test_forecast_names_the_cure_and_is_sent_but_changes_no_exit_code(
    tmp_path, monkeypatch, key, flags, advised
):
    monkeypatch.setattr(space_watch, "WAIT_SECONDS_MAX", 100)
    config = load(["--quota-backend-bytes=20MiB", *flags], {}).config
    with closing(open_store(tmp_path / "kv-1.db")) as store:
        watch = space_watch.SpaceWatch(config, store, ReserveState)
        searching = asyncio.create_task(watch._search_when_wanted())
        for minute in range(60):
            assert watch.report() is None
            change(store, (key.format(minute).encode(), b"x" * 40_000))
            await watch._sample()
        searching.cancel()
        health = diagnosis(2, watch.report())
    assert health.healthy
    sent = [(cause.code, advised in cause.advice) for cause in observed(health).problems.values()]
    assert sent == ([("quota-forecast", True)] if advised else [])


@pytest.mark.parametrize(
    ("in_use", "state", "codes", "can_write"),
    [
        (101, {}, ["quota-near"] * 3, True),
        (101, {"refused": ["pods"]}, ["quota-refusing"], True),
        (145, {"refuses_new_keys": True}, ["quota-refusing"], False),
        (150, {"refuses_new_keys": True}, ["nospace"] * 3, False),
        (1, {"disk_is_low": True}, ["nospace"] * 3, False),
    ],
)
def test_store_that_refuses_is_never_healthy(in_use, state, codes, can_write):
    health = diagnosis(in_use, SpaceReport(reserve_bytes=50 * MIB, **state))
    assert [cause.code for cause in health.causes] == codes
    assert (health.healthy, health.can_write) == (False, can_write)


def test_nospace_after_the_reserve_advises_a_larger_quota():
    alarms = [(1, rpc_pb2.NOSPACE)]
    (cause,) = diagnosis(150, SpaceReport(reserve_bytes=50 * MIB), alarms=alarms).causes
    assert "--quota-backend-bytes" in cause.advice
    assert "etcdctl compact" not in cause.advice


def test_forecast_that_comes_true_is_not_resolved():
    near = observed(diagnosis(85, SpaceReport()))
    assert not near.would_show(Cause("quota-forecast", Severity.INFO, ""))
    assert near.would_show(Cause("quota-refusing", Severity.WARNING, ""))


def test_long_advice_is_sent_as_steps_with_the_same_commands():
    cause = diagnosis(90, SpaceReport(largest=[PODS])).causes[0]
    lines = compose(Occasion.PROBLEM, [cause], "", "").body.splitlines()
    commands = [line.split("`")[1::2] for line in lines if "`" in line]
    assert commands == [[command] for command in cause.advice.split("`")[1::2]]
    assert len(commands) == 2


@pytest.mark.parametrize(
    ("free", "answering", "quota", "has_snapshot"),
    [
        (9000, 3, 200, True),
        (750, 3, 150, True),
        (700, 3, 0, True),
        (600, 3, 0, False),
        (9000, 2, 0, True),
    ],
)
def test_quota_and_snapshot_come_first_where_they_fit(free, answering, quota, has_snapshot):
    first, second, *_ = diagnosis(90, SpaceReport(largest=[PODS]), free, answering).causes[0].plan
    assert says(first.text, wording("diagnosis.quota_needs_disk")) == (not quota)
    assert first.text.endswith(f"={quota or 150}MiB")
    assert ("snapshot" in second.command) == has_snapshot


def test_culprit_alone_changes_no_advice():
    report = SpaceReport(culprit=PODS)
    assert diagnosis(90, report).causes == diagnosis(90, SpaceReport()).causes
