"""Three members' notifiers over simulated days. Status, member calls and delivery are simulated."""

import asyncio
import json
from contextlib import suppress
from functools import partial
from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock, Mock

import pytest

from kvshim.admin.status import BackupReport, Cause, Health, Severity
from kvshim.base.blocking_calls import BlockingCalls
from kvshim.cluster.operator.backup_causes import cannot_take_over, causes_of
from kvshim.config.model import NotifyConfig
from kvshim.notifications import ledger_file, notifier
from kvshim.notifications.component import Notifications
from kvshim.notifications.delivery import Recipients
from kvshim.notifications.ledger import OWN, LedgerEntry
from kvshim.store.backend.member_file import MemberNote, write_member
from kvshim.store.backend.repairs import Part, begin_repair, end_repair
from tests.support.messages import wording
from tests.support.receiver import Received

pytestmark = [pytest.mark.long, pytest.mark.virtual_time]

MINUTE, HOUR = 60, 3600
IDS = (1, 2, 3)
DISK = Cause("disk-near", Severity.WARNING, "disk-text", "disk-advice", 2)


class Site:
    def __init__(self, directory):
        self.directory = directory
        self.urls, self.beat = directory / "urls", directory / "beat"
        self.urls.write_text("first\nsecond\n")
        self.beat.write_text("beat\n")
        self.received = {"first": [], "second": [], "beat": []}
        self.causes, self.only_on = [], {}
        self.isolated, self.dead_urls, self.attempts = set(), set(), 0
        self.tasks, self.handlers, self.parts = {}, {}, {}
        self.sent_by_others = []
        self.logger = Mock()

    def events(self, url="first", text=""):
        return [each.event for each in self.received[url] if text in each.body]

    def start(self, *members, urls=None):
        for member in members:
            data_dir = self.directory / str(member)
            data_dir.mkdir(exist_ok=True)
            (data_dir / "raft.db").touch()
            config = NotifyConfig(urls or self.urls, self.beat if member == 1 else None, 300)
            context = Fake(
                config=Fake(name=f"m{member}", notify=config),
                data_dir=data_dir,
                cluster_id=7,
                registry=Fake(
                    own_id=member, own=None, members=[Fake(id=m, name=f"m{m}") for m in IDS]
                ),
                leadership=AsyncMock(),
                logger=self.logger,
            )
            calls = Mock(ask=partial(self._ask, member))
            self.parts[member] = Notifications(
                context,
                calls,
                partial(self._status, member),
                self.sent_by_others.__contains__,
                Fake(awaits_renewal=False),
            )
            self.handlers[member] = calls.answer.call_args.args[1]
            self.tasks[member] = asyncio.create_task(self.parts[member].run())

    async def stop(self, *members):
        for member in members:
            self.tasks[member].cancel()
            with suppress(asyncio.CancelledError):
                await self.tasks.pop(member)

    async def show(self, seconds, *causes):
        self.causes = causes
        await asyncio.sleep(seconds)

    async def deliver(self, urls, message, _receipts):
        if message is None:
            return dict.fromkeys(urls, "")
        await asyncio.sleep(2)
        self.attempts += bool(self.dead_urls & set(urls))
        for url in set(urls) - self.dead_urls:
            self.received[url].append(Received(message.title, message.body))
        return {url: "down" * (url in self.dead_urls) for url in urls}

    def _reached(self, member):
        return {m for m in self.tasks if (m in self.isolated) == (member in self.isolated)}

    async def _ask(self, caller, member, _call, request, _seconds):
        await asyncio.sleep(0.01)
        if member not in self._reached(caller):
            raise ConnectionError
        return await self.handlers[member](json.loads(json.dumps(request)))

    async def _status(self, member):
        reached = self._reached(member)
        causes = [each for each in self.causes if each.member_id in reached]
        causes += self.only_on.get(member, [])
        if len(reached) == 1:
            causes = [Cause("no-quorum", Severity.CRITICAL, "quorum-text")]
        elif len(reached) == 2:
            causes.append(Cause("last-majority", Severity.WARNING, "majority-text"))
        members = [Fake(id=m, name=f"m{m}", role="voter", reached=m in reached) for m in IDS]
        serves = len(reached) > 1
        return Fake(
            view=Fake(members=members, member_id=member),
            health=Health(serves, serves, not causes, causes),
        )


@pytest.fixture
async def site(tmp_path, monkeypatch):
    async def inline(function, *arguments):
        return function(*arguments)

    made = Site(tmp_path)
    monkeypatch.setattr(asyncio, "to_thread", inline)
    monkeypatch.setattr(BlockingCalls, "run", lambda _self, work, _seconds: inline(work))
    monkeypatch.setattr(notifier, "time", asyncio.get_running_loop())
    monkeypatch.setattr(Recipients, "_run_worker", made.deliver)
    made.start(*IDS)
    yield made
    await made.stop(*made.tasks)
    made.logger.error.assert_not_called()


async def test_cluster_sends_begin_daily_reminder_and_end_once(site, monkeypatch):
    writes = Mock(wraps=ledger_file.write_atomically)
    monkeypatch.setattr(ledger_file, "write_atomically", writes)
    await site.show(4 * MINUTE, DISK, Cause("hint", Severity.INFO, "hint-text", "", 1))
    assert not site.events()
    await asyncio.sleep(25 * HOUR)
    await site.show(HOUR)
    assert site.events() == site.events("second") == ["problem", "reminder", "resolved"]
    assert site.events(text="disk-advice") == ["problem", "reminder"]
    assert not site.events(text="hint-text")
    assert writes.call_count == 3 * len(IDS)


async def test_problem_that_another_cluster_sends_is_neither_sent_nor_ended(site):
    site.sent_by_others.append(DISK)
    await site.show(20 * MINUTE, DISK)
    assert not site.events()
    site.sent_by_others.clear()
    await asyncio.sleep(20 * MINUTE)
    site.sent_by_others.append(DISK)
    await asyncio.sleep(20 * MINUTE)
    assert site.events() == ["problem"]


async def test_rolling_reboot_without_pauses_sends_nothing(site):
    for member in IDS:
        await site.stop(member)
        await asyncio.sleep(4.5 * MINUTE)
        site.start(member)
    await asyncio.sleep(HOUR)
    assert not site.events()


async def test_power_cuts_do_not_repeat_a_problem_or_a_repair(site):
    begin_repair(site.directory / "3", Part.STORE, "bad page")
    await site.show(10 * MINUTE, DISK)
    assert site.events() == ["problem"]
    end_repair(site.directory / "3", Part.STORE, "copied")
    for _ in range(5):
        await site.stop(*IDS)
        site.start(*IDS)
        await asyncio.sleep(10 * MINUTE)
    assert site.events() == ["problem", "repaired"]


@pytest.mark.parametrize(("minutes", "count"), [(1, 1), (10, 3), (30, 5)])
async def test_flapping_problem_is_sent_and_then_stays_open(site, minutes, count):
    for _ in range(120 // minutes):
        await site.show(minutes * MINUTE, DISK)
        await site.show(minutes * MINUTE)
    assert len(site.events()) == count
    await asyncio.sleep(1.5 * HOUR)
    assert site.events()[count:] == ["resolved"]


async def test_warning_that_becomes_critical_is_sent_again(site):
    worse = Cause(DISK.code, Severity.CRITICAL, "worse", "", DISK.member_id)
    for cause in (DISK, worse, DISK, worse):
        await site.show(10 * MINUTE, cause)
    assert site.events() == ["problem", "problem"]


async def test_problem_that_one_member_sees_is_not_ended_by_the_others(site):
    site.only_on[3] = [DISK]
    await asyncio.sleep(HOUR)
    assert site.events() == ["problem"]


async def test_problem_that_a_worse_one_hides_is_not_ended(site):
    await site.show(10 * MINUTE, DISK)
    for member in (2, 3):
        await site.stop(member)
        await asyncio.sleep(HOUR)
    assert site.events() == ["problem"] * 3


async def test_both_sides_of_a_partition_send_and_the_minority_stops_its_heartbeat(site):
    await asyncio.sleep(10.5 * MINUTE)
    assert len(site.received["beat"]) == 11
    site.isolated = {1}
    await asyncio.sleep(HOUR)
    assert len(site.received["beat"]) == 11
    site.isolated = set()
    await asyncio.sleep(HOUR)
    assert len(site.received["beat"]) == 71
    for text in ("quorum-text", "majority-text"):
        assert site.events(text=text) == ["problem", "resolved"]


async def test_member_that_keeps_crashing_is_sent_once_and_has_no_heartbeat(site):
    write_member(site.directory / "1", MemberNote(unclean_starts=3))
    for _ in range(20):
        await site.stop(1)
        site.start(1)
        await site.show(20, *site.parts[1].causes())
        assert (site.events(), site.received["beat"]) == (["problem"], [])
    await site.show(HOUR)
    assert site.events() == ["problem", "resolved"]
    assert site.received["beat"]


async def test_dead_url_gets_its_messages_later_and_the_other_no_copies(site):
    site.dead_urls = {"second"}
    await site.show(HOUR, DISK)
    await site.show(HOUR)
    assert [cause.code for cause in site.parts[1].causes()] == ["notify-failed"]
    assert site.attempts < 20
    site.dead_urls = set()
    await asyncio.sleep(HOUR)
    assert site.events() == site.events("second") == ["problem", "resolved"]
    assert not site.parts[1].causes()


async def test_problem_that_ended_while_nothing_could_be_sent_is_sent_afterwards(site):
    site.dead_urls = {"first", "second"}
    await site.show(HOUR, DISK)
    await site.show(HOUR)
    site.dead_urls = set()
    await asyncio.sleep(HOUR)
    assert site.events(text="disk-text") == ["problem", "resolved"]
    assert not any(part.causes() for part in site.parts.values())


async def test_another_member_sends_for_one_that_cannot(site, tmp_path):
    await site.stop(1)
    (tmp_path / "other").write_text("dead")
    site.dead_urls = {"dead"}
    site.start(1, urls=tmp_path / "other")
    await site.show(10 * MINUTE, DISK)
    assert site.events() == ["problem"]


def sender_causes(member, **state):
    return causes_of([BackupReport(member_id=member, sends=True, **state)], {})


async def test_hung_backup_share_is_resolved_only_when_backups_work(site):
    await site.show(HOUR, *sender_causes(1, lag_seconds=99.0, not_deleted="hangs"))
    for member in IDS:
        standby = cannot_take_over("other", member % 3 + 1, "hangs")
        await site.show(HOUR, *sender_causes(member, lag_seconds=99.0))
        await site.show(HOUR, *sender_causes(member, error="hangs"), standby)
    assert site.events() == ["problem", "problem"]  # late, then failing
    await site.show(HOUR)
    assert set(site.events()[2:]) == {"resolved"}


async def test_member_that_cannot_take_over_hides_no_backup_outage(site):
    standby = cannot_take_over("m2", 2, "403")
    await site.show(HOUR, standby)
    await site.show(HOUR, standby, *sender_causes(1, error="hangs"))
    await site.show(HOUR, standby)
    assert site.events(text="hangs") == ["problem", "resolved"]
    assert site.events(text="403") == ["problem"]


async def test_unasked_test_message_says_why_it_was_sent(site):
    site.dead_urls = {"first", "second"}
    await site.show(HOUR, DISK)
    site.dead_urls = set()
    await asyncio.sleep(HOUR)
    assert set(site.events(text=wording("notify.retried", sender=""))) == {"test"}


def warning(code, member=2):
    return Cause(code, Severity.WARNING, f"{code}-text", f"{code}-advice", member)


def critical(code, member=2):
    return Cause(code, Severity.CRITICAL, f"{code}-text", f"{code}-advice", member)


def repair(site, member=2):
    begin_repair(site.directory / str(member), Part.STORE, "bad page")
    end_repair(site.directory / str(member), Part.STORE, "copied")


async def test_messages_name_their_code_even_if_only_a_later_version_knows_it(site):
    await site.show(HOUR, critical("from-the-future"), warning("lagging"))
    await site.show(HOUR)
    for code in ("from-the-future", "lagging"):
        assert site.events(text=f"[{code}]") == ["problem", "resolved"]


async def test_damage_with_its_symptoms_and_its_repair_is_two_messages(site):
    causes = [*map(warning, ("store-damaged", "repairing", "lagging")), critical("corrupt")]
    for count in (1, 2, 3, *[4] * 10, 3, 2):
        await site.show(MINUTE, *causes[:count])
    repair(site)
    await site.show(20 * MINUTE)
    assert site.events() == site.events(text="corrupt-text") == ["problem", "resolved"]
    assert site.received["first"][0].body.count("-advice") == 1
    assert site.events(text="store-damaged-advice") == ["problem"]
    assert site.events(text="copied") == ["resolved"]


async def test_member_that_sees_its_own_problem_as_critical_does_not_send_again(site):
    await site.show(10 * MINUTE, warning("refuses-leader"))
    await site.show(0, warning("refuses-leader"), warning("backup-shared", 1))
    site.only_on[1] = [warning("backup-partial", 0)]
    site.only_on[2] = [critical("no-leader", 0)]
    await asyncio.sleep(20 * MINUTE)
    assert site.events() == ["problem"]
    site.only_on[3] = [critical("no-leader", 0)]
    await asyncio.sleep(20 * MINUTE)
    assert site.events() == ["problem"] * 2


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (warning("store-damaged"), critical("corrupt")),
        (critical("corrupt"), warning("store-damaged")),
        (warning("lagging"), warning("disk-hangs")),
        (warning("store-damaged"), warning("lagging", 3)),
        (critical("corrupt"), warning("unknown")),
    ],
)
async def test_graver_or_unrelated_problem_is_sent_and_ends_no_other(site, first, second):
    await site.show(10 * MINUTE, first)
    await site.show(20 * MINUTE, first, second)
    assert (site.events(), site.events(text=second.text)) == (["problem"] * 2, ["problem"])
    await site.show(2 * MINUTE, first)
    await site.show(20 * MINUTE)
    assert site.events()[2:] == ["resolved"]


async def test_outage_does_not_end_with_its_reason(site):
    await site.show(10 * MINUTE, critical("corrupt"), warning("store-damaged"))
    await site.show(20 * MINUTE, critical("corrupt"))
    assert (site.events(), site.events(text="corrupt-advice")) == (["problem"] * 2, ["problem"])


async def test_symptom_that_outlasts_its_reason_is_sent(site):
    await site.show(20 * MINUTE, warning("repairing"), warning("lagging"))
    assert not site.events(text="lagging")
    await site.show(10 * MINUTE, warning("lagging"))
    assert site.events(text="lagging-advice") == ["problem"]


async def test_unrelated_problems_of_one_message_keep_their_advice(site):
    await site.show(10 * MINUTE, DISK, critical("corrupt"))
    for advice in (DISK.advice, "corrupt-advice"):
        assert site.events(text=advice) == ["problem"]


async def test_same_problem_on_several_members_is_one_message(site):
    await site.show(2 * MINUTE, warning("quota-near", 1))
    await site.show(20 * MINUTE, *(warning("quota-near", member) for member in IDS))
    assert site.events() == ["problem"]


async def test_repair_does_not_wait_long_for_a_problem_that_lasts(site):
    await site.show(10 * MINUTE, warning("lagging"))
    repair(site)
    await asyncio.sleep(20 * MINUTE)
    assert site.events() == ["problem", "repaired"]


async def test_leader_does_not_repeat_the_crashes_that_a_member_has_sent(site):
    await site.show(20 * MINUTE, warning("unclean-starts"), warning("crash-loop"))
    assert site.events() == ["problem"]


@pytest.mark.parametrize("minutes", [1, 10])
async def test_refused_start_its_absence_and_its_repair_end_in_one_message(site, minutes):
    await site.stop(2)
    refusal = LedgerEntry(1, 0.0, critical("not-serving", 0))
    await ledger_file.save_ledger(site.directory / "2", {f"{OWN}refusal": refusal})
    await asyncio.sleep(minutes * MINUTE)
    before = len(site.events())
    repair(site)
    site.start(2)
    await asyncio.sleep(20 * MINUTE)
    assert site.events()[before:] == site.events(text="copied") == ["resolved"]
