"""The diagnosis of clusters in many states."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from kvshim.admin.status import Cause, Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.base.advice import Step
from kvshim.base.json_values import from_json, to_json
from kvshim.cluster.operator.cluster_facts import (
    LAG_ENTRIES_MAX,
    ClusterFacts,
    MemberFacts,
    StoreFacts,
)
from kvshim.cluster.operator.diagnosis import Diagnosis, diagnose, one_way
from kvshim.cluster.operator.leader_causes import last_resort
from kvshim.config.model import SetupFor
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.backend.disk_reserve import DiskUsage
from tests.support.messages import says, wording
from tests.support.terminal import commands_in, placed_commands

MIB = 1 << 20


def members(*reached: bool, learners: int = 0) -> list[MemberFacts]:
    """Voters a, b, c… and learners behind them."""
    found = [
        MemberFacts(number, chr(ord("a") + number - 1), votes=True, reached=answers)
        for number, answers in enumerate(reached, 1)
    ]
    for number in range(len(found) + 1, len(found) + 1 + learners):
        found.append(MemberFacts(number, f"learner-{number}", votes=False, reached=True))
    return found


def facts(found: Sequence[MemberFacts], **others: object) -> ClusterFacts:
    well = ClusterFacts(members=found, leader_id=1, reads=True, writes=True, revision=42)
    return replace(well, **others)  # type: ignore[arg-type]


def codes(diagnosis: Diagnosis) -> list[str]:
    return [cause.code for cause in diagnosis.causes]


def only(diagnosis: Diagnosis) -> Cause:
    (cause,) = diagnosis.causes
    return cause


@pytest.mark.parametrize(
    ("reached", "tolerated", "expected"),
    [
        ([True], 0, []),
        ([True] * 2, 0, ["two-voters"]),
        ([True] * 3, 1, []),
        ([True] * 4, 1, ["even-voters"]),
        ([True] * 5, 2, []),
        ([True, True, False], 0, ["last-majority"]),
        ([True, True, True, False], 0, ["last-majority", "even-voters"]),
        ([True, True, True, True, False], 1, ["not-reached"]),
        ([True, True, True, False, False], 0, ["last-majority"]),
    ],
)
def test_diagnosis_counts_tolerated_failures_of_reached_voters(
    reached: list[bool], tolerated: int, expected: list[str]
) -> None:
    found = diagnose(facts(members(*reached)))
    assert (found.can_write, found.can_read) == (True, True)
    assert found.failures_tolerated == tolerated
    assert codes(found) == expected


def test_diagnosis_names_the_command_that_lets_a_standby_take_over() -> None:
    beside_standby = only(diagnose(facts(members(True, True, False, learners=1))))
    remove = beside_standby.plan[-1]
    assert remove.condition == wording("diagnosis.remove_if_gone", name="c")
    assert (remove.command, bool(remove.loses)) == ("kvshim remove-node c", True)
    assert "remove-node" not in only(diagnose(facts(members(True, True, False)))).advice


def test_diagnosis_is_healthy_with_advice_and_not_with_a_warning() -> None:
    assert diagnose(facts(members(True, True))).healthy
    assert not diagnose(facts(members(True, True, False))).healthy


def test_diagnosis_accepts_a_single_node_and_one_with_two_standbys() -> None:
    assert codes(diagnose(facts(members(True)))) == []
    assert codes(diagnose(facts(members(True, learners=2)))) == []


def test_diagnosis_accepts_one_voter_of_two_nodes_if_one_is_wanted() -> None:
    two = members(True, learners=1)
    assert only(diagnose(facts(two))).advice == wording("diagnosis.add_third_voter")
    assert codes(diagnose(facts(two, voters_wanted=1))) == []


def test_diagnosis_does_not_count_a_lagging_voter() -> None:
    a, b, c = members(True, True, True)
    near = diagnose(facts([a, b, replace(c, lag_entries=LAG_ENTRIES_MAX)]))
    assert (near.failures_tolerated, codes(near)) == (1, [])
    far = diagnose(facts([a, b, replace(c, lag_entries=LAG_ENTRIES_MAX + 1)]))
    assert (far.failures_tolerated, codes(far)) == (0, ["last-majority", "lagging"])
    assert says(far.causes[0].advice, wording("diagnosis.see_warning", members="c"))


def test_diagnosis_does_not_doubt_that_a_reached_voter_runs() -> None:
    a, b, c = members(True, True, True)
    cause = only(diagnose(facts([a, b, replace(c, disk_hangs=True)])))
    assert cause.advice == wording("diagnosis.see_warning", members="c")


@pytest.mark.parametrize(
    ("reached", "leader_id", "text", "advice"),
    [
        (
            [True, False, False],
            0,
            wording(
                "diagnosis.no_quorum",
                reached=wording("diagnosis.voters_reached", reached=1, voters=3),
                majority=2,
            ),
            wording("diagnosis.start_members", members="b and c"),
        ),
        (
            [True, True, False],
            0,
            wording(
                "diagnosis.no_leader_with_quorum",
                reached=wording("diagnosis.voters_reached", reached=2, voters=3),
            ),
            wording("diagnosis.wait_for_election"),
        ),
        (
            [True, True, True],
            2,
            wording("diagnosis.leader_silent", name="b"),
            wording("diagnosis.check_leader", name="b"),
        ),
    ],
)
def test_diagnosis_names_one_cause_when_reads_fail(
    reached: list[bool], leader_id: int, text: str, advice: str
) -> None:
    found = diagnose(facts(members(*reached), leader_id=leader_id, reads=False, writes=False))
    assert (found.can_write, found.can_read, found.failures_tolerated) == (False, False, 0)
    cause = only(found)
    assert cause.severity is Severity.CRITICAL
    assert cause.text == text
    assert says(cause.advice, advice)


def test_diagnosis_names_the_disks_when_only_writes_fail() -> None:
    found = diagnose(facts(members(True, True, True), writes=False))
    assert (found.can_write, found.can_read) == (False, True)
    assert only(found).advice == wording("diagnosis.check_voters_disks")


def test_nospace_alarm_refuses_writes_and_advises_to_compact() -> None:
    found = diagnose(facts(members(True, True, True), alarms=[(2, rpc_pb2.NOSPACE)]))
    assert (found.can_write, found.can_read, found.failures_tolerated) == (False, True, 1)
    assert says(only(found).text, wording("diagnosis.quota_reached", member="b…"))
    assert "etcdctl compact 42" in only(found).advice


@pytest.mark.parametrize("alarms", [[], [(1, rpc_pb2.NOSPACE)], [(2, rpc_pb2.NOSPACE)]])
def test_lost_files_are_saved_before_the_restart_with_a_larger_quota(alarms) -> None:
    lost = StatusCode.FILES_LOST.cause("a has lost files", "save a snapshot", 1)
    store = StoreFacts(1, "a", in_use=99 * MIB, quota=100 * MIB)
    found = diagnose(facts(members(True, learners=1), stores=[store], alarms=alarms), [lost])
    assert any(code.startswith(("nospace", "quota")) for code in codes(found))
    assert found.causes[0].plan[-1] == lost.plan[-1]


def test_full_store_in_a_deleted_directory_has_one_list_of_steps() -> None:
    """Status prints equal advice of consecutive causes once."""
    lost = StatusCode.FILES_LOST.cause("a lost files", "save them", 1, severity=Severity.CRITICAL)
    found = diagnose(facts(members(True), alarms=[(1, rpc_pb2.NOSPACE)]), [lost])
    assert codes(found)[:2] == ["files-lost", "nospace"]
    assert found.causes[1].advice_lines == lost.advice_lines


@pytest.mark.parametrize("gone", [3, 9], ids=["not reached", "removed"])
def test_alarm_of_a_lost_member_advises_to_disarm(gone: int) -> None:
    found = diagnose(facts(members(True, True, False), alarms=[(gone, rpc_pb2.NOSPACE)]))
    assert not found.can_write
    assert codes(found)[0] == "alarm-left"
    assert "etcdctl alarm disarm" in found.causes[0].advice


def test_corrupt_member_that_is_away_is_to_be_repaired() -> None:
    """The leader raised the alarm. Without it the member would serve its wrong store."""
    found = diagnose(facts(members(True, True, False), alarms=[(3, rpc_pb2.CORRUPT)]))
    assert not found.can_write
    start, repair, remove, _ = found.causes[0].plan
    assert (start.text, repair.command) == ("start c", "kvshim repair --member c")
    assert (remove.command, bool(remove.condition)) == ("kvshim remove-node c", True)
    removed = diagnose(facts(members(True, True), alarms=[(3, rpc_pb2.CORRUPT)]))
    assert "etcdctl alarm disarm" in removed.causes[0].advice


@pytest.mark.parametrize("reached", [True, False])
def test_corrupt_spare_is_to_be_removed(reached: bool) -> None:
    """It gets no store to replace its own, which it would serve once it is a standby again."""
    spare = MemberFacts(4, "d", votes=False, reached=reached, is_spare=True)
    found = diagnose(facts([*members(True, True, True), spare], alarms=[(4, rpc_pb2.CORRUPT)]))
    assert not found.can_write
    assert says(
        found.causes[0].advice,
        wording("diagnosis.remove_spare") + "…kvshim remove-node d…etcdctl alarm disarm",
    )
    assert "kvshim repair" not in found.causes[0].advice


@pytest.mark.parametrize(
    ("in_use", "expected", "writes"),
    [(79, [], True), (80, ["quota-near"], True), (100, ["nospace"], False)],
)
def test_quota_warning_comes_before_the_alarm(
    in_use: int, expected: list[str], writes: bool
) -> None:
    store = StoreFacts(1, "a", in_use=in_use * MIB, quota=100 * MIB)
    found = diagnose(facts(members(True), stores=[store]))
    assert (codes(found), found.can_write) == (expected, writes)
    without = replace(store, quota=0)
    assert codes(diagnose(facts(members(True), stores=[without]))) == []


def test_nearly_full_disk_is_a_warning_and_a_full_one_explains_the_alarm() -> None:
    store = StoreFacts(1, "a", in_use=MIB, quota=0, disk=DiskUsage(300 * MIB, 9000 * MIB))
    found = diagnose(facts(members(True), stores=[store]))
    assert found.can_write
    assert says(only(found).text, wording("diagnosis.disk_nearly_full", left=300))
    alarms = [(1, rpc_pb2.NOSPACE)]
    by_quota = diagnose(facts(members(True), stores=[store], alarms=alarms))
    assert says(only(by_quota).text, wording("diagnosis.quota_reached", member="a"))
    full = replace(store, disk=DiskUsage(50 * MIB, 9000 * MIB))
    refused = diagnose(facts(members(True), stores=[full], alarms=alarms))
    assert not refused.can_write
    assert says(only(refused).text, wording("diagnosis.disk_full", member="a", free=50))
    one_of_three = diagnose(facts(members(True, True, True), stores=[full], alarms=alarms))
    assert says(only(one_of_three).text, wording("diagnosis.quota_reached", member="a"))
    roomy = replace(store, disk=DiskUsage(800 * MIB, 9000 * MIB))
    assert codes(diagnose(facts(members(True), stores=[roomy]))) == []


@pytest.mark.parametrize(
    ("reached", "member_id", "advice"),
    [
        ([True, True, True], 2, "kvshim repair --member b"),
        ([True, True, True], 0, wording("diagnosis.choose_wrong_store")),
        ([True], 1, "`kvshim repair`"),
    ],
)
def test_corrupt_alarm_refuses_writes_and_advises_to_repair(
    reached: list[bool], member_id: int, advice: str
) -> None:
    found = diagnose(facts(members(*reached), alarms=[(member_id, rpc_pb2.CORRUPT)]))
    assert (found.can_write, found.can_read) == (False, True)
    assert says(only(found).advice, advice)


def test_corrupt_alarm_advises_no_repair_that_cannot_work() -> None:
    alarms = [(member, rpc_pb2.CORRUPT) for member in (1, 2, 3)]
    failed = Cause("store-damaged", Severity.WARNING, "its repair has failed", "do this", 1)
    found = diagnose(facts(members(True, True, True), alarms=alarms[:1]), [failed])
    assert [cause.advice for cause in found.causes] == [failed.advice] * 2
    found = diagnose(facts(members(True, True, True), alarms=alarms))
    assert ["--member" in cause.advice for cause in found.causes] == [False] * 3


def test_diagnosis_names_a_member_that_never_started_by_its_id() -> None:
    newcomer = MemberFacts(0xAB, "", votes=False, reached=False)
    found = diagnose(facts([*members(True, True, True), newcomer]))
    assert "kvshim remove-node ab" in only(found).advice


def test_diagnosis_lists_reported_causes_once_and_by_severity() -> None:
    twice = Cause("runs-twice", Severity.WARNING, "c runs twice", "stop one of them", 3)
    found = diagnose(facts(members(True, True)), [twice, twice])
    assert codes(found) == ["runs-twice", "two-voters"]
    assert from_json(Cause, to_json(found.causes[0])) == twice


def test_one_way_connection_is_one_cause() -> None:
    found = [*members(True, True, True), MemberFacts(4, "d", votes=False, reached=False)]
    closed = one_way("d", 4, "a", "https://10.0.0.4:2380: no answer in time")
    cause = only(diagnose(facts(found), [closed]))
    assert says(cause.text, wording("diagnosis.one_way", name="d", failure="https://10.0.0.4"))
    assert says(cause.advice, wording("diagnosis.open_peer_address"))
    assert says(
        one_way("d", 4, "a", None).text, wording("diagnosis.cannot_connect", name="d", asked="a…")
    )


def test_recovered_cluster_keeps_its_old_members_from_being_started() -> None:
    """`kvshim recover` made a new cluster of c; a and b still have the old cluster's data."""
    a, b, c = members(True, False, False)
    c = replace(c, recovered_into=0x9F6)
    cause = only(diagnose(facts([a, b, c], leader_id=0, reads=False, writes=False)))
    assert cause.code == "no-quorum"
    assert says(cause.text, wording("diagnosis.recovered_elsewhere", name="c", cluster_id="9f6"))
    assert says(cause.advice, wording("diagnosis.join_recovered_cluster"))
    assert not says(
        cause.advice, wording("diagnosis.start_members"), wording("diagnosis.start_or_recover")
    )


def test_recovered_cluster_is_reported_while_the_old_one_still_serves() -> None:
    """Its data may be the data to keep, so no cause advises to delete it."""
    a, b, c = members(True, True, False)
    found = diagnose(facts([a, b, replace(c, recovered_into=0x9F6)]))
    assert codes(found) == ["last-majority", "recovered"]
    assert says(found.causes[1].text, wording("diagnosis.serves_beside_recovered"))
    assert not any(says(cause.advice, wording("diagnosis.bring_back")) for cause in found.causes)


def test_diagnosis_promises_no_repair_of_a_member_that_refuses_the_leader() -> None:
    kept = [("refuses-leader", 2), ("repairing", 3)]
    symptoms = [("log-damaged", 2), ("repairing", 2), ("backup-partial", 0)]
    reported = [Cause(code, Severity.WARNING, "", "", member) for code, member in kept + symptoms]
    found = diagnose(facts(members(*[True] * 5)), reported)
    assert [(cause.code, cause.member_id) for cause in found.causes] == kept


@pytest.mark.parametrize("other", ["refuses-leader", "backup-shared"])
@pytest.mark.parametrize("severity", [Severity.WARNING, Severity.CRITICAL])
def test_only_an_empty_node_that_has_stopped_hides_other_histories(
    severity: Severity, other: str
) -> None:
    reported = [Cause("started-empty", severity, "", "", 1), Cause(other, Severity.WARNING, "", "")]
    found = diagnose(facts(members(True)), reported)
    assert (other in codes(found)) == (severity is Severity.WARNING)


def test_code_of_a_later_version_is_shown_with_its_severity_and_hides_nothing() -> None:
    members = [MemberFacts(n, f"m{n}", votes=n == 1, reached=n < 3) for n in (1, 2, 3)]
    unknown = Cause("from-the-future", Severity.CRITICAL, "text", "advice", 3)
    found = diagnose(ClusterFacts(members, 1, reads=True, writes=True), [unknown])
    assert [cause.code for cause in found.causes] == ["from-the-future", "not-reached"]
    assert not found.can_write


@pytest.mark.parametrize("serves", [True, False])
def test_either_cluster_may_be_kept_after_a_recovery(serves: bool) -> None:
    a, b, c = members(True, serves, False)
    state = facts([a, b, replace(c, recovered_into=9)], reads=serves, writes=serves)
    first, *choices = diagnose(state).causes[-1].plan
    assert not first.loses
    assert len({step.condition for step in choices if step.loses and step.condition}) == 2


def test_last_resort_is_the_observers_own_and_a_spare_names_another_member() -> None:
    state = facts(
        members(True, True, False, False, False), reads=False, writes=False, observer_id=1
    )
    of_0_5 = Cause("last-resort", Severity.INFO, "", "run `kvshim recover --yes` on b", 2)
    own = last_resort([Step("continue", "own", loses="writes")], 1)

    start, recover = only(diagnose(state, [of_0_5, own])).plan
    assert (start.loses, recover.command, bool(recover.condition)) == ("", "own", True)

    assert commands_in(only(diagnose(state, [of_0_5])).advice) == ["kvshim recover"]

    spare = MemberFacts(6, "f", votes=False, reached=True, is_spare=True)
    cause = only(diagnose(replace(state, members=[*state.members, spare], observer_id=6), [of_0_5]))
    assert (cause.plan[-1].machine.name, commands_in(cause.advice)) == ("b", [])


@pytest.mark.parametrize(
    ("code", "member_id", "is_reason"),
    [
        (StatusCode.STORE_DAMAGED, 2, True),
        (StatusCode.DISK_HANGS, 1, True),
        (StatusCode.DISK_HANGS, 2, True),
        (StatusCode.DISK_HANGS, 3, False),
    ],
)
def test_diagnosis_does_not_blame_the_database_for_a_front_ends_cache(code, member_id, is_reason):
    front_ends = [replace(each, is_front_end=True) for each in members(True, True, True)]
    reported = code.cause("its cache fails", "check its cache", member_id)
    causes = diagnose(facts(front_ends, writes=False, observer_id=2), [reported]).causes
    assert {c.advice == reported.advice for c in causes if c.severity is Severity.CRITICAL} == {
        is_reason
    }


@pytest.mark.parametrize("serves", [True, False])
def test_removal_of_an_added_member_is_advised_only_with_a_quorum(serves):
    added = MemberFacts(2, "", votes=not serves, reached=False)
    members = [MemberFacts(1, "a", votes=True, reached=True), added]
    causes = diagnose(ClusterFacts(members, int(serves), serves, serves)).causes
    assert any("remove-node" in cause.advice for cause in causes) == serves


CUT_OFF = {"reads": False, "writes": False, "leader_id": 0, "observer_id": 1}
HANGS = StatusCode.DISK_HANGS.cause("it hangs", "check it", 2)


@pytest.mark.parametrize(
    ("state", "reported", "stopped"),
    [
        pytest.param(facts(members(True, True, True)), [], "", id="healthy"),
        pytest.param(facts(members(True, True, False), has_own_ca=True), [], "c", id="unreachable"),
        pytest.param(facts(members(True, True, True, True, False)), [], "e", id="one of five"),
        pytest.param(facts(members(True, True, True)), [HANGS], "b", id="hung disk"),
        pytest.param(facts(members(True, False, False), **CUT_OFF), [], "a", id="cut off"),
        pytest.param(facts(members(True, False), **CUT_OFF), [], "", id="no other quorum"),
        pytest.param(
            facts(members(True, True, True), writes=False, observer_id=2), [HANGS], "b", id="own"
        ),
        pytest.param(
            facts(members(True, True, False), writes=False, observer_id=2), [HANGS], "", id="needed"
        ),
    ],
)
def test_advice_stops_only_an_api_server_that_others_can_stand_in_for(state, reported, stopped):
    def places(kind: SetupFor) -> str:
        causes = diagnose(replace(state, setup_for=kind), reported).causes
        shown = "\n".join(line for cause in causes for line in cause.folded().advice_lines)
        return "".join(at for command, at in placed_commands(shown) if "stop k3s" in command)

    assert places(SetupFor.K3S) == stopped
    assert not places(SetupFor.NONE)
