"""The causes that `kvshim status` reports for backups."""

from dataclasses import replace
from math import inf
from unittest.mock import MagicMock

import pytest

from kvshim.admin.status import BackupReport
from kvshim.admin.status_codes import StatusCode
from kvshim.backup.component import Backups
from kvshim.base.json_values import from_json
from kvshim.cluster.operator.backup_causes import cannot_take_over, causes_of, is_backup_outage
from kvshim.cluster.operator.cluster_facts import ClusterFacts, MemberFacts
from kvshim.cluster.operator.diagnosis import diagnose
from kvshim.pb.kvshim.member_pb2 import Member
from tests.support.messages import wording

ONE, TWO, THREE = 1, 2, 3
NAMES = {ONE: "one", TWO: "two", THREE: ""}


def state_of(member, **values):
    report = {
        "member_id": f"{member:x}",
        "url": "s3://bucket",
        "sends": False,
        "lag_seconds": 0.0,
        "unproved": "",
        "trouble": "",
        **values,
    }
    return from_json(BackupReport, report)


def codes(*said):
    return [cause.code for cause in causes_of(said, NAMES)]


def test_backup_causes_are_empty_if_no_member_or_every_member_has_backups():
    assert codes() == []
    assert codes(state_of(ONE, sends=True), state_of(TWO), state_of(THREE)) == []


def test_backup_causes_name_members_without_backups():
    assert codes(state_of(ONE, sends=True)) == ["backup-partial"]
    (cause,) = causes_of([state_of(ONE, sends=True)], NAMES)
    assert cause.text == wording("backup_sender.cannot_take_over", members="two, 3")


def test_backup_causes_name_the_member_that_cannot_send():
    reports = [state_of(member, trouble="no such bucket") for member in NAMES]
    assert [cause.text for cause in causes_of(reports, NAMES)] == [
        wording("backup_sender.cannot_send", member=name, error="no such bucket")
        for name in ("one", "two", "3")
    ]


def test_advice_names_the_sender_since_only_it_clears_its_warning_at_once():
    sender = state_of(TWO, sends=True, unproved="no room", not_deleted="403")
    causes = causes_of([state_of(ONE), sender, state_of(THREE)], NAMES)
    assert [cause.advice.split("`")[1:] for cause in causes] == [
        ["kvshim backup now", " on two"],
        ["kvshim backup prune", " on two"],
    ]


def test_backup_causes_report_each_trouble_once():
    rest = state_of(TWO), state_of(THREE)
    assert codes(state_of(ONE, sends=True, trouble="no such bucket", lag_seconds=99.0), *rest) == [
        "backup-failing"
    ]
    assert codes(state_of(ONE, sends=True, lag_seconds=31.0), *rest) == ["backup-behind"]
    assert codes(state_of(ONE, sends=True, unproved="no room"), *rest) == ["backup-unproved"]


def test_backup_causes_warn_of_what_the_sender_found_in_the_destination():
    found = {"not_deleted": "403", "key_problem": "another key", "other_clusters": ["a-0badc0de"]}
    assert codes(state_of(ONE, sends=True, **found), state_of(TWO), state_of(THREE)) == [
        "backup-not-deleted",
        "backup-key-changed",
        "backup-shared",
    ]


def test_other_history_is_reported_once_although_the_sender_does_not_lead():
    members = [MemberFacts(each, NAMES[each], votes=True, reached=True) for each in NAMES]
    facts = ClusterFacts(members, ONE, reads=True, writes=True)
    (leaders,) = causes_of([state_of(TWO, sends=True, other_clusters=["a-0badc0de"])], {})
    senders = StatusCode.BACKUP_SHARED.cause("it started empty", "dismiss it", TWO)
    assert diagnose(facts, [leaders]).causes == [leaders]
    assert diagnose(facts, [leaders, senders]).causes == [senders]


def test_longer_send_interval_is_no_lag():
    slow = state_of(ONE, sends=True, lag_seconds=299.0, interval_seconds=300.0)
    assert codes(slow, state_of(TWO), state_of(THREE)) == []


def test_new_timeline_without_its_full_backup_is_a_warning_after_ten_seconds():
    rest = state_of(TWO), state_of(THREE)
    for awaits, expected in ((True, ["backup-behind"]), (False, [])):
        sender = state_of(ONE, sends=True, lag_seconds=11.0, awaits_full_backup=awaits)
        assert codes(sender, *rest) == expected


def test_failure_beside_a_working_sender_only_prevents_a_takeover():
    rest, harmless = (
        (state_of(TWO, trouble="403"), state_of(THREE)),
        cannot_take_over("two", TWO, "403"),
    )
    assert list(causes_of([state_of(ONE, sends=True), *rest], NAMES)) == [harmless]
    assert harmless not in causes_of([state_of(ONE, sends=True, lag_seconds=31.0), *rest], NAMES)


@pytest.mark.parametrize(
    ("sender", "is_sent"),
    [
        ({}, True),
        ({"trouble": "it is full"}, False),
        ({"sends": False}, False),
        ({"sent_ms": 0}, False),
        ({"awaits_full_backup": True}, False),
        ({"lag_seconds": 31.0}, False),
    ],
)
def test_advice_says_whether_changes_are_sent_while_full_backups_fail(sender, is_sent):
    failing = {"trouble": "the full backup failed: it is full", "sent_ms": 1}
    reports = [state_of(ONE, **{**failing, "sends": True, **sender}), state_of(TWO, **failing)]
    still_sent = wording("backup_sender.changes_still_sent")
    assert [cause.advice == still_sent for cause in causes_of(reports, {})] == [is_sent] * 2


def test_outage_is_not_told_by_its_advice():
    (outage,) = causes_of([BackupReport(member_id=TWO, sends=True, error="403")], {})
    for cause in (outage, cannot_take_over("two", TWO, "403")):
        assert is_backup_outage(replace(cause, advice="reworded")) == (cause is outage)


async def test_new_leader_names_the_member_that_cannot_send_and_waits_for_the_others():
    context, peers = MagicMock(), MagicMock()
    context.config.backup, context.leadership.since = None, inf
    context.registry.holders = [Member(id=member, name=name) for member, name in NAMES.items()]
    context.store.read_meta().__enter__().meta.return_value = None
    peers.connections().since = dict.fromkeys(NAMES, -inf)
    backups = Backups(context, peers, MagicMock(), MagicMock())
    backups.reports = lambda: [state_of(TWO, sends=True, trouble="it is full")]
    (cause,) = backups.causes()
    assert cause.text == wording("backup_sender.cannot_send", member="two", error="it is full")
    context.leadership.since = -inf
    assert [cause.code for cause in backups.causes()] == ["backup-partial", "backup-failing"]
