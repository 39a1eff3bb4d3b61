"""Runs a sequence on one server, and records every answer. Blocking.

Kinds of steps, by the key that names them:

    call       a unary call or a server stream, with `request`; `as` names the caller
    keepalive  a stream that renews leases, given as a list
    watch      on the stream of this name: `create`, `cancel` with an id, or `progress`
    later      a call of Lock or Election that waits; `queued` is the key that it puts first
    join       its answer
    abandon    its client disconnects
    observe    the first answer to an observer of an election

Nothing depends on time: before an answer could depend on the progress of a watcher, the run waits
until the server has reported that the watcher's stream is up to date.
"""

from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from google.protobuf.message import Message

from conformance.differential.client import Client, Failure, Metadata, method
from conformance.differential.steps import Known, Sequence, Step, message
from conformance.differential.streams import Streams
from kvshim.pb.etcd import election_pb2, rpc_pb2
from tests.support.waiting import WaitTimeout, wait_until

ROOT_PASSWORD = "root"
QUEUED_SECONDS_MAX = 15.0
POLL_SECONDS = 0.005
COMPACTED = -5
"""A revision that no compaction ever has."""
LARGEST = (1 << 63) - 1
CHOSEN_MIN = 1 << 40
"""Servers choose lease ids from here on, except the largest one."""
EVERYTHING = {"key": "\x00", "range_end": "\x00"}

type Answer = Message | list[Message] | Failure | str


@dataclass(slots=True)
class Transcript:
    """The answers of one server. `names` maps the ids that it chose to their names.

    `sessions` says whether the sequence asked for a lock or an election. etcd then begins to renew
    its lease and stops at once. Whether a renewal is sent meanwhile is random, and so is the order
    in which leases end. `stayed` says whether the key of a client that gave up stayed.
    """

    answers: list[tuple[str, Answer]] = field(default_factory=list)
    names: dict[int, str] = field(default_factory=dict)
    sessions: bool = False
    stayed: bool = False
    requests: int = 0
    base: int = 0


class Run:
    """One sequence on one server."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.known = Known()
        self.transcript = Transcript()
        self._tokens: dict[str, Metadata] = {}
        self._waiting: dict[str, tuple[Any, str]] = {}
        self._streams = Streams(client, self.known, self._make_revision)

    def run(self, steps: Sequence) -> Transcript:
        """Run all steps, record the whole state, then empty the store."""
        called = (str(step.get("call", "")) for step in steps)
        self.transcript.sessions = any(name.startswith(("Lock/", "Election/")) for name in called)
        self._begin()
        try:
            for number, step in enumerate(steps):
                self._step(f"{number}", step)
            self._end()
        finally:
            self._streams.close()
        self._clean(steps)
        self.transcript.base = self.known.base
        return self.transcript

    def _begin(self) -> None:
        found = self._call("KV/Range", {"key": "-"})
        assert isinstance(found, rpc_pb2.RangeResponse), found
        self.known.base = self.known.now
        self.known.members.append(found.header.member_id)

    def _step(self, label: str, step: Step) -> None:
        match step:
            case {"later": name, "call": _}:
                self._start_call(name, step)
            case {"call": name}:
                if name == "KV/Compact":
                    self._streams.settle()
                answer = self._call(name, step.get("request", {}), step.get("as"))
                if name == "KV/Compact":
                    self._finish_compaction()
                self._record_answer(f"{label} {name}", answer)
                self._remember(name, step, answer)
            case {"keepalive": leases}:
                resolved = [
                    self.known.resolve("$lease", lease["$lease"])
                    if isinstance(lease, dict)
                    else lease
                    for lease in leases
                ]
                metadata = self._tokens.get(step.get("as", ""), ())
                self.transcript.requests += len(resolved)
                self._record_answer(
                    f"{label} LeaseKeepAlive", self._client.keep_alive(resolved, metadata)
                )
            case {"watch": name}:
                self.transcript.requests += 1
                told = self._streams.step(name, step, self._tokens.get(step.get("as", ""), ()))
                if told is not None:
                    self._record_answer(f"{label} Watch", told)
            case {"join": name}:
                self._await_call(label, name)
            case {"abandon": name}:
                self._cancel_call(name)
            case {"observe": name}:
                self._observe(label, name.encode("latin-1"))
            case _:
                raise ValueError(f"no such step: {step}")

    def _call(self, name: str, request: dict[str, Any], who: str | None = None) -> Answer:
        described = method(name)
        metadata = self._tokens.get(who, ()) if who else ()
        self.transcript.requests += 1
        built = message(described.request, request, self.known)
        answer = self._client.call(name, built, metadata)
        if isinstance(answer, rpc_pb2.CompactionResponse):
            self.known.compactions.append(built.revision)  # type: ignore[attr-defined]
        for part in answer if isinstance(answer, list) else [answer]:
            if not isinstance(part, Failure):
                told = getattr(part, "range_response", part)
                self.known.now = max(self.known.now, told.header.revision)
        return answer

    def _record_answer(self, label: str, answer: Answer) -> None:
        self.transcript.answers.append((label, answer))

    def _remember(self, name: str, step: Step, answer: Answer) -> None:
        """Remember values for later steps, and name the ids that the server chose."""
        match answer:
            case rpc_pb2.LeaseGrantResponse() if not step["request"].get("ID"):
                self._note_lease(answer.ID)
            case rpc_pb2.AuthenticateResponse():
                self._tokens[step["request"]["name"]] = (("token", answer.token),)
            case rpc_pb2.MemberAddResponse():
                self.transcript.names[answer.member.ID] = f"member{len(self.known.members)}"
                self.known.members.append(answer.member.ID)
            case election_pb2.CampaignResponse():
                self.known.leaders.append(answer.leader)
                if not step["request"].get("lease"):
                    self._note_lease(answer.leader.lease)

    def _note_lease(self, lease: int) -> None:
        self.transcript.names[lease] = f"lease{len(self.known.leases)}"
        self.known.leases.append(lease)

    def _finish_compaction(self) -> None:
        """Wait until a compaction has deleted its rows: without live keys, etcd hashes what is
        left. A
        refused physical compaction waits for earlier ones, on both servers."""
        self._call("KV/Compact", {"revision": COMPACTED, "physical": True}, self._root_user)

    @property
    def _root_user(self) -> str | None:
        return "root" if "root" in self._tokens else None

    # --- calls that wait

    def _start_call(self, name: str, step: Step) -> None:
        self.transcript.requests += 1
        request = message(method(step["call"]).request, step["request"], self.known)
        call = self._client.later(step["call"], request)
        self._waiting[name] = call, step["queued"]
        self._wait_for_key(step["queued"], lambda found: found or call.done())

    def _await_call(self, label: str, name: str) -> None:
        if (waiting := self._waiting.pop(name, None)) is None:
            return
        call = waiting[0]
        failure = call.exception()
        answer = Failure.of(call) if failure is not None else call.result()
        self._record_answer(f"{label} join", answer)
        if isinstance(answer, election_pb2.CampaignResponse):
            self.known.leaders.append(answer.leader)

    def _cancel_call(self, name: str) -> None:
        if (waiting := self._waiting.pop(name, None)) is None:
            return
        call, key = waiting
        if not call.done():
            call.cancel()
            self.transcript.stayed |= not self._wait_for_key(key, lambda found: not found)

    def _wait_for_key(self, key: str, done: Any) -> bool:
        """Wait until a key appears or disappears. Records a failure after the time."""

        def is_done() -> bool:
            found = self._call("KV/Range", {"key": key})
            return isinstance(found, Failure) or done(bool(found.kvs))  # type: ignore[union-attr]

        with suppress(WaitTimeout):
            return wait_until(is_done, QUEUED_SECONDS_MAX, every=POLL_SECONDS)
        self._record_answer(f"key {key}", "is not as it should be")
        return False

    def _observe(self, label: str, name: bytes) -> None:
        stream = self._client.channel.unary_stream(
            "/v3electionpb.Election/Observe",
            request_serializer=election_pb2.LeaderRequest.SerializeToString,
            response_deserializer=election_pb2.LeaderResponse.FromString,
        )
        observed = stream(election_pb2.LeaderRequest(name=name), timeout=QUEUED_SECONDS_MAX)
        self._record_answer(f"{label} observe", next(observed))
        observed.cancel()

    # --- the end

    def _make_revision(self) -> None:
        """Make one more revision, for watchers of future revisions."""
        self._call("KV/Put", {"key": "~"}, self._root_user)

    def _end(self) -> None:
        for call, _ in self._waiting.values():
            call.cancel()
        self._streams.settle()
        for label, answer in self._streams.told():
            self._record_answer(label, answer)
        for name, request in (
            ("KV/Range", EVERYTHING),
            ("Lease/LeaseLeases", {}),
            ("Maintenance/HashKV", {}),
        ):
            answer = self._call(name, request, self._root_user)
            for lease in getattr(answer, "leases", ()):
                if CHOSEN_MIN <= lease.ID < LARGEST and lease.ID not in self.transcript.names:
                    self._note_lease(lease.ID)  # made by a session that no answer named
            self._record_answer(f"end {name}", answer)

    def _clean(self, steps: Sequence) -> None:
        """Empty the store, as far as this sequence can have filled it."""
        used = {str(step.get("call", "")) for step in steps}
        if any(name.startswith("Auth/") for name in used):
            self._clean_auth()
        if "Maintenance/Alarm" in used:
            self._clean_alarms()
        if "Cluster/MemberAdd" in used:
            self._clean_members()
        leases = self._call("Lease/LeaseLeases", {})
        for lease in getattr(leases, "leases", ()):
            self._call("Lease/LeaseRevoke", {"ID": lease.ID})
        for _ in range(2):
            self._call("KV/Put", {"key": "~"})
            self._record_answer("clean", self._call("KV/DeleteRange", EVERYTHING))
            compaction = {"revision": self.known.now, "physical": True}
            self._record_answer("clean", self._call("KV/Compact", compaction))
        # The hash covers what a compaction leaves, and is reported when the compaction is over.
        request = {"revision": {"$compacted": 1}}
        self._record_answer("clean HashKV", self._call("Maintenance/HashKV", request))

    def _clean_auth(self) -> None:
        """Remove users and roles. The user root must have its password first."""
        root = {"name": "root", "password": ROOT_PASSWORD}
        logged_in = self._call("Auth/Authenticate", root)
        if isinstance(logged_in, rpc_pb2.AuthenticateResponse):
            self._tokens["root"] = (("token", logged_in.token),)
            self._call("Auth/AuthDisable", {}, "root")
        for name in getattr(self._call("Auth/UserList", {}), "users", ()):
            self._call("Auth/UserDelete", {"name": name})
        for name in getattr(self._call("Auth/RoleList", {}), "roles", ()):
            self._call("Auth/RoleDelete", {"role": name})
        status = self._call("Auth/AuthStatus", {})
        self._record_answer("clean", status)

    def _clean_alarms(self) -> None:
        alarms = self._call("Maintenance/Alarm", {"action": "GET"})
        for alarm in getattr(alarms, "alarms", ()):
            request = {"action": "DEACTIVATE", "memberID": alarm.memberID, "alarm": alarm.alarm}
            self._call("Maintenance/Alarm", request)

    def _clean_members(self) -> None:
        for member in getattr(self._call("Cluster/MemberList", {}), "members", ()):
            if self.known.members[0] != member.ID:
                self._call("Cluster/MemberRemove", {"ID": member.ID})
