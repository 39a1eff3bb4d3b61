"""The status that a member gives of its cluster: its own trials, and the leader's view."""

import asyncio
import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from kvshim.admin.calls import StatusRequest
from kvshim.admin.status import Cause, Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.base.errors import ClusterHasNoLeader, RequestTimedOut, StorageError
from kvshim.base.json_values import to_json
from kvshim.base.version import AUTOMATIC_VERSION
from kvshim.cluster.membership.cluster_version import ClusterVersion
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import MemberCalls
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.membership.tie_breaker_messages import BallotCheck, BallotState, VoterReport
from kvshim.cluster.membership.timing import request_timeout_seconds
from kvshim.cluster.operator import pair_watch
from kvshim.cluster.operator import status as status_module
from kvshim.cluster.operator.cluster_facts import DiskFacts
from kvshim.cluster.operator.link_causes import link_causes
from kvshim.cluster.operator.pair_watch import PairWatch
from kvshim.cluster.operator.status import TRY, ClusterStatus
from kvshim.cluster.operator.survey import ClusterSurvey
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.cluster.tie_breaker.reports import CHECK_SECONDS, PairState
from kvshim.cluster.upkeep.alarms import Alarms
from kvshim.config.loading import LoadedConfig, load
from kvshim.pb.etcd.rpc_pb2 import CORRUPT, PutRequest, PutResponse
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.commands import Command
from kvshim.store.backend.backend import Sizes
from kvshim.store.backend.disk_reserve import disk_usage
from raft.transport import Announcement
from raft.transport.link_probe import LinkFault
from tests.support.fake_log import ELECTION_SECONDS, ME, OTHER, Log
from tests.support.messages import wording

pytestmark = pytest.mark.ci

THIRD = 3
UNREACHED = SimpleNamespace(failure="http://c:2380: no answer in time", recovered_into=0)


class FakeSurvey(ClusterSurvey):
    """Makes real calls for the status, and takes the rest from its member."""

    def __init__(self, context: MemberContext, peers: Any, member: FakeMember) -> None:
        self._context, self._peers, self._member = context, peers, member

    async def disks(self) -> list[DiskFacts]:
        return self._member.disks

    async def links(self) -> list[Cause]:
        return self._member.links

    async def clocks(self) -> list[Cause]:
        return []


class FakeTieBreaker:
    """Off, until a test sets `enabled`."""

    def __init__(self) -> None:
        self.pair, self.voters, self.ballots = self, [ME, OTHER], ()
        self.enabled = self.is_alone = self.hangs = False
        self.failure = ""
        self.ages: list[float] = []

    async def status(self, age_seconds_max: float) -> PairState:
        self.ages.append(age_seconds_max)
        if self.hangs:
            await asyncio.Event().wait()
        check = BallotCheck((7,), BallotState.OPEN)
        return PairState(
            [
                VoterReport(m, "", "", check, renewal_failure=self.failure)
                for m in self.voters
                if self.enabled
            ]
        )


class LeadersLog(Log):
    """Its followers are `lag` entries behind, or `stuck` at an index."""

    def __init__(self, own_id: int) -> None:
        super().__init__()
        self.leadership = Leadership(own_id, ELECTION_SECONDS)
        self.followers = set(self.voters) - {own_id}
        self.stuck: dict[int, int] = {}
        self.lag = 0

    def status(self) -> Any:
        self.commit_index += bool(self.lag)  # clients keep writing
        status: Any = super().status()
        status.last_index = last = self.commit_index
        if self.leadership.leads:
            status.matches = [(m, self.stuck.get(m, last - self.lag)) for m in self.followers]
        return status


class FakeMember:
    """One of three voters. The `others` answer its calls, unless `views` has their answer."""

    def __init__(self, own_id: int = ME, voters: int = 3, flags: tuple[str, ...] = ()) -> None:
        self._flags = flags
        self.log = LeadersLog(own_id)
        self.proposer = Proposer(self.log, own_id, 1 << 20, request_timeout_seconds(1000))
        self.reached = {ME, OTHER, THIRD}
        self.tie_breaker = FakeTieBreaker()
        self.views: dict[int, dict[str, Any]] = {}
        self.others: dict[int, FakeMember] = {}
        self.silent: set[int] = set()
        self.links: list[Cause] = []
        self.disks: list[DiskFacts] = []
        self.reported: list[Cause] = []
        self.alarms: list[tuple[int, int]] = []
        self.asked: list[int] = []
        self.reads, self.writes, self.forwards = True, True, False
        self.write_seconds = 0.0
        members = [Member(id=ME, name="a"), Member(id=OTHER, name="b"), Member(id=THIRD, name="c")]
        peers = SimpleNamespace(
            leader_id=lambda: self.log.leader_id,
            announced=dict,
            own_address=SimpleNamespace(announcement=lambda: Announcement((), moved=False)),
            reached=lambda: self.reached,
            transport=SimpleNamespace(status=lambda: {THIRD: UNREACHED}),
            calls=MemberCalls(cast(Any, self), own_id, lambda: self.log.leader_id),
        )
        context = self._context(MemberRegistry(own_id, members[:voters], cast(Any, None)))
        self.status = ClusterStatus(
            context,
            cast(Any, peers),
            cast(
                Any,
                SimpleNamespace(
                    held_numbers=lambda: None, dataless=self, alarms=lambda: self.alarms
                ),
            ),
            reporters=[lambda: self.reported],
            backups=tuple,
            survey=FakeSurvey(context, peers, self),
            pair=PairWatch(context, cast(Any, self.tie_breaker)),
            space=cast(
                Any, SimpleNamespace(prepare=lambda _: asyncio.sleep(0), report=lambda: None)
            ),
        )

    def _context(self, registry: MemberRegistry) -> MemberContext:
        loaded = load(["--quota-backend-bytes=-1", *self._flags], {})
        assert isinstance(loaded, LoadedConfig)
        sizes = Sizes(1 << 20, 1 << 20, 0, 0)
        store = SimpleNamespace(
            applied_index=3, revision=42, backend=SimpleNamespace(sizes=lambda: sizes)
        )
        return MemberContext(
            config=loaded.config,
            data_dir=Path("no-such-directory"),
            disk_usage=lambda: disk_usage(Path("no-such-directory")),
            cluster_id=0xC1,
            store=cast(Any, store),
            log=cast(Any, self.log),
            leadership=self.log.leadership,
            proposer=self.proposer,
            proposals=cast(Any, SimpleNamespace(list_alarms=self.write, is_withdrawn=bool)),
            reader=cast(Any, SimpleNamespace(confirmed=lambda: self.read())),  # noqa: PLW0108 - replaced
            registry=registry,
            version=ClusterVersion(AUTOMATIC_VERSION),
            alarms=Alarms((), ME),
            limit_hits=cast(Any, None),
            logger=cast(Any, None),
        )

    async def call(self, member: int, _method: str, payload: bytes, _seconds: float) -> bytes:
        self.asked.append(member)
        if member in self.silent or member not in self.reached:
            raise TimeoutError
        other = self.others.get(member) or FakeMember(member)
        view = self.views.get(member) or await other.view_for_others(payload.decode())
        return json.dumps(view).encode()

    async def read(self) -> None:
        if not self.reads:
            raise ClusterHasNoLeader

    async def write(self) -> None:
        if not self.writes:
            await asyncio.sleep(60)
        if self.write_seconds:
            await asyncio.sleep(self.write_seconds)
        self.log.commit_index += 1

    async def let_a_put_time_out(self) -> None:
        with pytest.raises(RequestTimedOut):
            await self.proposer.propose(Command("put", PutRequest(key=b"key")), PutResponse)

    async def view_for_others(self, request: str = TRY) -> dict[str, Any]:
        """The status that another member gets, as it arrives."""
        found: dict[str, Any] = json.loads(json.dumps(to_json(await self.status.handle(request))))
        return found

    async def found(self) -> SimpleNamespace:
        """The answer, with the codes of its causes."""
        found = to_json(await self.status.admin(StatusRequest()))
        return SimpleNamespace(**found, codes=[cause["code"] for cause in found["causes"]])


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (
        "READ_SECONDS_MAX",
        "WRITE_SECONDS_MAX",
        "ASKED_WRITE_SECONDS_MAX",
    ):
        monkeypatch.setattr(status_module, name, 0.05)


async def test_status_of_a_leader_asks_each_member_once() -> None:
    node = FakeMember()
    node.log.lead(ME)
    found = await node.found()
    assert (found.can_write, found.can_read, found.codes) == (True, True, [])
    assert (found.quorum["failures_tolerated"], sorted(node.asked)) == (1, [OTHER, THIRD])


async def test_status_with_a_hanging_disk_can_read_and_not_write() -> None:
    node = FakeMember()
    node.log.lead(ME)
    node.writes = False
    found = await node.found()
    assert (found.can_write, found.can_read, found.codes) == (False, True, ["writes-stuck"])


async def test_status_blames_no_disk_for_writes_that_a_damaged_store_cannot_apply() -> None:
    node = FakeMember()
    node.log.lead(ME)
    node.writes = False
    node.reported = [StatusCode.STORE_DAMAGED.cause("it is damaged", "rebuild it", ME)]
    found = await node.found()
    assert (found.can_write, found.codes) == (False, ["store-damaged"])
    assert found.quorum["warnings"] == [node.reported[0].sentence]


async def test_status_without_a_majority_does_not_wait_for_an_election() -> None:
    node = FakeMember()
    node.reached = {ME}
    node.read = lambda: cast(Any, pytest.fail("a read was tried"))  # type: ignore[method-assign]
    found = await node.found()
    assert (found.can_write, found.codes) == (False, ["no-quorum"])
    third = found.members[2]
    assert (third["reached"], third["failure"]) == (False, "http://c:2380: no answer in time")
    assert await node.status.obstacle(proposes=True) is not None


@pytest.mark.parametrize(("leader_applied", "is_shown"), [(2, True), (4, False)])
async def test_status_shows_an_alarm_that_the_leader_has_not_applied(leader_applied, is_shown):
    leader, node = FakeMember(OTHER), FakeMember()
    for member in (leader, node):
        member.log.lead(OTHER)
    node.views[OTHER] = await leader.view_for_others() | {"applied_index": leader_applied}
    node.alarms.append((0, CORRUPT))
    assert ("corrupt" in (await node.found()).codes) is is_shown


async def test_status_takes_the_leaders_view_and_its_reports() -> None:
    leader = FakeMember()
    leader.log.lead(ME)
    leader.reached = {ME, OTHER}
    twice = Cause("runs-twice", Severity.WARNING, "c runs twice", "stop one of them", THIRD)
    leader.reported.append(twice)
    node = FakeMember()
    node.log.lead(OTHER)
    node.views[OTHER] = await leader.view_for_others()
    found = await node.found()
    assert found.can_write
    assert [member["reached"] for member in found.members] == [True, True, False]
    assert found.codes == ["last-majority", "runs-twice"]


@pytest.mark.long
async def test_status_without_contact_to_the_leader_asks_another_voter() -> None:
    other = FakeMember()
    other.log.lead(THIRD)
    view = await other.view_for_others()
    assert view["reads"]
    node = FakeMember()
    node.reads, node.reached = False, {ME, OTHER}
    node.views[OTHER] = view
    found = await node.found()
    assert (found.can_write, found.codes) == (True, ["node-waits", "not-proved", "not-reported"])
    assert found.quorum["failures_tolerated"] == 0
    assert await node.status.obstacle(proposes=True) is not None


async def test_status_without_data_takes_the_leaders_view() -> None:
    leader = FakeMember()
    leader.log.lead(ME)
    node = FakeMember()
    node.forwards, node.reads = True, False
    node.log.lead(OTHER)
    node.views[OTHER] = await leader.view_for_others()
    assert (await node.found()).codes == []
    cause = await node.status.obstacle(proposes=True)
    assert cause is not None
    assert cause.advice == wording("diagnosis.ask_a_voter", voters="a, b, c")
    assert await node.status.obstacle(proposes=False) is None

    leader.writes = False
    node.views[OTHER] = await leader.view_for_others()
    found = await node.found()
    assert (found.can_write, found.codes) == (False, ["writes-stuck"])


async def test_status_waits_for_slow_disks_and_names_them() -> None:
    member = FakeMember()
    member.log.lead(ME)
    member.disks = [
        DiskFacts(ME, "a", 0.2, 0.0),
        DiskFacts(OTHER, "b", 0.7, 0.3),
        DiskFacts(THIRD, "c", 0.001, 9.0),
    ]

    async def slow_read() -> None:
        await asyncio.sleep(2 * status_module.READ_SECONDS_MAX)

    member.read = slow_read
    found = await member.found()
    assert (found.can_write, found.healthy) == (True, False)
    assert [(c["code"], c["severity"], c["member_id"]) for c in found.causes] == [
        ("last-majority", "warning", ""),
        ("slow-disk", "warning", "2"),
        ("disk-hangs", "warning", "3"),
        ("slow-disk", "info", "1"),
    ]


def with_syncs_of_five_seconds(leader: int) -> FakeMember:
    """The test write is lucky: it waits for only one sync."""
    member = FakeMember()
    member.log.lead(leader)
    member.disks, member.write_seconds = [DiskFacts(ME, "a", 5.0, 0.0)], 5.0
    for other in (OTHER, THIRD):
        member.others[other] = FakeMember(other)
        member.others[other].log.lead(leader)
        member.others[other].writes = leader != ME
    return member


@pytest.mark.virtual_time
async def test_status_cannot_write_while_puts_time_out_on_a_slow_disk() -> None:
    member = with_syncs_of_five_seconds(leader=ME)
    assert (await member.found()).can_write

    await member.let_a_put_time_out()
    found = await member.found()
    assert (found.can_write, found.codes) == (False, ["writes-stuck", "slow-disk"])

    await asyncio.sleep(60)
    assert (await member.found()).can_write


@pytest.mark.virtual_time
async def test_status_can_write_as_soon_as_a_slow_disk_has_recovered() -> None:
    member = with_syncs_of_five_seconds(leader=ME)
    await member.let_a_put_time_out()
    member.write_seconds = 0.0
    assert (await member.found()).can_write


@pytest.mark.virtual_time
async def test_status_can_write_if_puts_time_out_only_on_a_slow_follower() -> None:
    member = with_syncs_of_five_seconds(leader=OTHER)
    await member.let_a_put_time_out()
    assert (await member.found()).can_write


async def test_status_does_not_count_on_a_voter_whose_disk_hangs() -> None:
    member = FakeMember()
    member.log.lead(ME)
    member.disks = [DiskFacts(THIRD, "c", 0.001, 9.0)]
    assert (await member.found()).quorum["failures_tolerated"] == 0


@pytest.mark.parametrize(
    ("reached", "damaged", "advice"),
    [
        (
            {ME, OTHER},
            [OTHER],
            f"start c; {wording('diagnosis.start_or_recover')}, on a, stop",
        ),
        ({ME, OTHER, THIRD}, [OTHER, THIRD], "on a, stop"),
    ],
)
async def test_status_of_a_healthy_member_names_the_damaged_logs_that_prevent_an_election(
    reached: set[int], damaged: list[int], advice: str
) -> None:
    member = FakeMember()
    member.reads = member.writes = False
    member.reached = reached
    member.disks = [DiskFacts(each, "", 0.001, 0.0, awaits_refill=True) for each in damaged]
    found = await member.found()
    assert found.codes == ["no-quorum", *["log-damaged"] * len(damaged)]
    assert found.causes[0]["advice"].startswith(advice)
    assert f"{wording('diagnosis.recover')}: `kvshim recover " in found.causes[0]["steps"][-1]


def three() -> list[FakeMember]:
    """Members that answer each other. The first one leads."""
    members = {each: FakeMember(each) for each in (ME, OTHER, THIRD)}
    for member in members.values():
        member.others = members
        member.log.lead(ME)
    return list(members.values())


async def verdict(member: FakeMember) -> tuple[int, list[tuple[str, str]]]:
    """How many voters may fail, and the warnings with their members."""
    found = await member.found()
    assert found.can_write
    warned = [(c["code"], c["member_id"]) for c in found.causes if c["severity"] == "warning"]
    return found.quorum["failures_tolerated"], warned


@pytest.mark.long
async def test_status_does_not_count_a_close_voter_that_lacks_its_write() -> None:
    members = leader, _, _ = three()
    leader.log.stuck[THIRD] = leader.log.commit_index
    assert await asyncio.gather(*map(verdict, members)) == [(0, [("not-storing", "3")])] * 3
    leader.log.stuck.clear()
    assert await asyncio.gather(*map(verdict, members)) == [(1, [])] * 3


async def test_status_counts_the_voters_of_a_busy_cluster_that_are_never_level() -> None:
    members = three()
    members[0].log.lag = 5
    for member in members:
        assert await verdict(member) == (1, [])


async def test_status_waits_longer_for_a_voter_with_a_slow_disk(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(status_module, "PROOF_SECONDS_MAX", 0.05)
    leader, _, _ = three()
    leader.disks = [DiskFacts(THIRD, "c", 0.2, 0.0)]
    leader.log.stuck[THIRD] = 0
    later = 4 * status_module.PROOF_SECONDS_MAX
    asyncio.get_running_loop().call_later(later, leader.log.stuck.clear)
    assert await verdict(leader) == (1, [])


@pytest.mark.parametrize(
    ("code", "tolerated"),
    [("certificate", 1), ("repairing", 0), ("refuses-leader", 0), ("files-lost", 0)],
)
async def test_status_shows_a_followers_cause_on_every_member(code: str, tolerated: int) -> None:
    members = three()
    members[2].reported.append(Cause(code, Severity.WARNING, "about c", "fix it", THIRD))
    for member in members:
        assert await verdict(member) == (tolerated, [(code, "3")])


async def test_status_shows_a_followers_disk_quota_and_failure_as_warnings() -> None:
    leader, _, third = three()
    third.reported.append(Cause("broken", Severity.CRITICAL, "c fails", "fix it", THIRD))
    nearly_full = {"quota_bytes": 1_100_000, "disk_free_bytes": 1 << 20, "disk_bytes": 1 << 34}
    leader.views[THIRD] = await third.view_for_others() | nearly_full
    assert await verdict(leader) == (0, [("quota-near", "3"), ("disk-near", "3"), ("broken", "3")])


async def test_status_does_not_count_a_follower_whose_requests_stall() -> None:
    leader, _, third = three()
    third.reads = third.writes = False
    assert await verdict(leader) == (0, [("node-waits", "3")])


@pytest.mark.parametrize("sender", [ME, OTHER])
async def test_status_does_not_count_a_voter_behind_a_faulty_link(sender: int) -> None:
    leader, _, _ = three()
    fault = (sender, THIRD, LinkFault.LOSES_LARGE_PACKETS)
    leader.links = list(link_causes([fault], {ME: "a", OTHER: "b", THIRD: "c"}, ME))
    assert (await verdict(leader))[0] == 0


@pytest.mark.parametrize(
    ("links", "name"),
    [
        ([(ME, THIRD)], "c"),
        ([(THIRD, ME)], "c"),
        ([(ME, THIRD), (OTHER, THIRD)], "c"),
        ([(ME, OTHER), (ME, THIRD)], "a"),
    ],
)
def test_mtu_advice_names_the_leader_only_if_it_has_more_faulty_links(links, name) -> None:
    faults = [(*ends, LinkFault.LOSES_LARGE_PACKETS) for ends in links]
    causes = link_causes(faults, {ME: "a", OTHER: "b", THIRD: "c"}, ME)
    assert {cause.advice for cause in causes} == {wording("links.lower_mtu", name=name)}


@pytest.mark.parametrize("fault", [LinkFault.NO_NAME_SERVER, LinkFault.WRONG_NAME])
async def test_status_warns_once_of_dns_and_still_counts_the_voters(fault: LinkFault) -> None:
    leader, _, _ = three()
    faults = [(ME, THIRD, fault), (OTHER, THIRD, fault), (THIRD, ME, fault)]
    leader.links = list(link_causes(faults, {ME: "a", OTHER: "b", THIRD: "c"}, ME))
    assert (await leader.found()).codes == ["peer-dns"]
    assert (await verdict(leader))[0] == 1


async def test_status_warns_of_a_silent_member_only_if_it_is_connected() -> None:
    _, follower, _ = three()
    follower.silent = {THIRD}
    assert await verdict(follower) == (1, [("not-reported", "3")])
    follower.reached = {ME, OTHER}
    found = await follower.found()
    assert (found.healthy, found.codes) == (True, ["not-reported"])


async def test_status_reports_a_check_that_fails() -> None:
    def fail() -> Cause:
        raise StorageError("disk I/O error")

    leader, _, third = three()
    third.reported = cast(Any, iter(fail, None))
    assert await verdict(leader) == (1, [("check-failed", "3")])


async def test_status_does_not_promise_an_election_while_a_voter_refuses_its_leader() -> None:
    member = FakeMember()
    member.reads = member.writes = False
    member.reported.append(refusal := Cause("refuses-leader", Severity.WARNING, "a", "choose", ME))
    found = await member.found()
    assert found.codes[0] == "no-leader"
    assert found.causes[0]["advice"].endswith(refusal.sentence)


async def test_member_that_refuses_its_leader_reports_no_lost_quorum() -> None:
    member = FakeMember()
    assert member.status.leaderless() is not None
    refusing = member.log.status()
    refusing.refusal = "a reason"
    member.log.status = lambda: refusing
    assert member.status.leaderless() is None
    assert member.status.why_leaderless().code == "refuses-leader"


def leader_of_pair() -> FakeMember:
    node = FakeMember(voters=2)
    node.tie_breaker.enabled = True
    node.log.lead(ME)
    return node


async def test_only_the_operators_status_checks_the_destination_again() -> None:
    node = leader_of_pair()
    found = await node.found()
    assert (found.quorum["failures_tolerated"], found.tie_breaker, found.codes) == (1, "ready", [])
    await node.status.admin(StatusRequest(reuses_check=True))
    await node.view_for_others()
    node.status.why_leaderless()
    fresh, periodic = node.tie_breaker.ages
    assert fresh == 0 < CHECK_SECONDS < periodic


async def test_status_does_not_trust_an_earlier_check_while_the_destination_hangs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(pair_watch, "SURVEY_SECONDS_MAX", 0.01)
    node = leader_of_pair()
    await node.found()
    node.tie_breaker.hangs = True
    found = await node.found()
    assert (found.can_write, found.quorum["failures_tolerated"]) == (True, 0)
    assert found.codes == ["tie-breaker"]


async def test_pair_that_cannot_create_a_ballot_is_not_trusted_to_create_a_claim() -> None:
    node = leader_of_pair()
    node.tie_breaker.failure = "out of inodes"
    found = await node.found()
    assert (found.quorum["failures_tolerated"], found.codes) == (0, ["tie-breaker"])


async def test_win_after_the_survey_counts_on_the_follower_too() -> None:
    leader, node = leader_of_pair(), FakeMember(OTHER, voters=2)
    node.others[ME] = leader
    node.log.lead(ME)
    node.tie_breaker.enabled = leader.tie_breaker.is_alone = True
    found = await node.found()
    assert (found.quorum["failures_tolerated"], found.codes) == (0, ["one-copy"])


@pytest.mark.long
async def test_status_without_a_tie_breaker_has_no_key_for_it() -> None:
    assert not hasattr(await FakeMember().found(), "tie_breaker")


@pytest.mark.parametrize("lacking", [None, ME, THIRD])
async def test_status_advises_the_backup_flag_only_if_a_member_lacks_it(lacking) -> None:
    members = {
        member: FakeMember(member, flags=() if member == lacking else ("--backup-to=/backups",))
        for member in (ME, OTHER, THIRD)
    }
    node = members[ME]
    node.log.lead(ME)
    node.others, node.reported = (
        members,
        [StatusCode.BACKUP_PARTIAL.cause("it is silent", "set it")],
    )
    assert (await node.found()).codes == (["backup-partial"] if lacking else [])
