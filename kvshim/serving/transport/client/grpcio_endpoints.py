"""Asks several servers of etcd's API for their health at the same time. Blocks the calling thread.

The calls are those of a client: a linearizable `MemberList` needs a leader with its majority.
`Alarm` goes through the log even when it only lists, so that it is a write without effect. `etcdctl
endpoint health` relies on the same.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from types import TracebackType
from typing import Final, Self

import grpc
from google.protobuf.message import Message

from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.transport.client.grpcio_client import Credentials, connect_failure, open_channel

READ_SECONDS_MAX: Final = 2.0
WRITE_SECONDS_MAX: Final = 5.0
"""A write waits for disks, which may be slow."""

_NOT_ALLOWED: Final = frozenset(
    {
        grpc.StatusCode.INVALID_ARGUMENT,  # "user name is empty"
        grpc.StatusCode.PERMISSION_DENIED,
        grpc.StatusCode.UNAUTHENTICATED,
    }
)


@dataclass(frozen=True, slots=True)
class Failure:
    """Why an endpoint did not answer a call."""

    code: grpc.StatusCode
    reason: str

    @classmethod
    def of(cls, error: grpc.RpcError, seconds: float) -> Self:
        """Keep the useful part of grpc's text, which names every address and attempt."""
        code = error.code()
        if code is grpc.StatusCode.DEADLINE_EXCEEDED:
            return cls(code, f"no answer within {seconds:g} seconds")
        text = str(error.details() or code).removeprefix("etcdserver: ")
        if "Failed parsing HTTP/2" in text:
            return cls(
                code,
                "the endpoint does not answer gRPC: it is another kind of server, or a node that"
                " is still starting",
            )
        if text == "user name is empty":
            return cls(code, "authentication is enabled: pass --user")
        return cls(code, text.rpartition(": ")[2] if code is grpc.StatusCode.UNAVAILABLE else text)


type _Outcomes[M: Message] = Mapping[str, M | Failure]
"""By endpoint."""


@dataclass(frozen=True, slots=True)
class EndpointAnswer:
    """The answer of one endpoint. If `error` says why there is none, the other fields are empty."""

    endpoint: str
    error: str
    status: rpc_pb2.StatusResponse
    members: Sequence[rpc_pb2.Member]
    alarms: Sequence[rpc_pb2.AlarmMember]
    reads: bool
    writes: bool
    has_reserve: bool = False
    """True if the store is above its quota, and Kubernetes uses it."""

    @property
    def cluster_id(self) -> int:
        """0 if the endpoint did not answer."""
        return self.status.header.cluster_id

    @property
    def member_id(self) -> int:
        """The member that answered. A spare's clients are served by another member."""
        return self.status.header.member_id


class Endpoints:
    """Connections that are kept from one `ask` to the next."""

    def __init__(self, credentials: Credentials) -> None:
        self._credentials = credentials
        self._channels: dict[str, grpc.Channel] = {}
        self._metadata: dict[str, list[tuple[str, str]]] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        failure: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for channel in self._channels.values():
            channel.close()

    def ask(self, endpoints: Iterable[str]) -> list[EndpointAnswer]:
        """The answer of each endpoint, in order. Raises `SourceError` for an invalid endpoint."""
        named = list(dict.fromkeys(endpoints))
        failures = self._log_in(named)
        request: Message = rpc_pb2.StatusRequest()
        asked = [each for each in named if each not in failures]
        status = self._call(asked, "Maintenance/Status", request, rpc_pb2.StatusResponse)
        failures |= _failures(status)
        failures = {each: self._explained(each, failures[each]) for each in failures}
        alive = [each for each in asked if each not in failures]
        here = self._members(alive, linearizable=False)
        confirmed = self._members(alive, linearizable=True)
        # With --read-only-without-quorum=stale-reads a member answers although there is no leader.
        with_leader = {
            each for each in alive if (reply := _answered(status, each)) and reply.leader
        }
        reading = [each for each in with_leader if not isinstance(confirmed[each], Failure)]
        request = rpc_pb2.AlarmRequest(action=rpc_pb2.AlarmRequest.GET)
        listed = self._call(
            reading, "Maintenance/Alarm", request, rpc_pb2.AlarmResponse, WRITE_SECONDS_MAX
        )
        above_quota = [
            each
            for each in reading
            if (reply := _answered(status, each)) and 0 < reply.dbSizeQuota <= reply.dbSizeInUse
        ]
        with_reserve = self._used_by_kubernetes(above_quota)
        return [
            EndpointAnswer(
                endpoint=each,
                error=failures[each].reason if each in failures else "",
                status=_answered(status, each) or rpc_pb2.StatusResponse(),
                members=(_answered(here, each) or rpc_pb2.MemberListResponse()).members,
                alarms=(_answered(listed, each) or rpc_pb2.AlarmResponse()).alarms,
                reads=each in reading,
                writes=each in reading and _is_written(listed[each]),
                has_reserve=each in with_reserve,
            )
            for each in named
        ]

    def _used_by_kubernetes(self, endpoints: Sequence[str]) -> set[str]:
        used: set[str] = set()
        for key, end in ((b"/registry/", b"/registry0"), (b"compact_rev_key", b"")):
            request = rpc_pb2.RangeRequest(key=key, range_end=end, count_only=True)
            counts = self._call(endpoints, "KV/Range", request, rpc_pb2.RangeResponse)
            used.update(url for url in counts if (reply := _answered(counts, url)) and reply.count)
        return used

    def _explained(self, endpoint: str, failure: Failure) -> Failure:
        if failure.code is not grpc.StatusCode.UNAVAILABLE:
            return failure
        return replace(
            failure, reason=connect_failure(endpoint, self._credentials) or failure.reason
        )

    def _members(
        self, endpoints: Sequence[str], *, linearizable: bool
    ) -> _Outcomes[rpc_pb2.MemberListResponse]:
        request = rpc_pb2.MemberListRequest(linearizable=linearizable)
        return self._call(endpoints, "Cluster/MemberList", request, rpc_pb2.MemberListResponse)

    def _log_in(self, endpoints: Sequence[str]) -> dict[str, Failure]:
        """Get a token for each endpoint that has none; returns the failures."""
        if self._credentials.user is None:
            return {}
        request = rpc_pb2.AuthenticateRequest(
            name=self._credentials.user, password=self._credentials.password
        )
        new = [each for each in endpoints if each not in self._metadata]
        answers = self._call(new, "Auth/Authenticate", request, rpc_pb2.AuthenticateResponse)
        for endpoint, answer in answers.items():
            if not isinstance(answer, Failure):
                self._metadata[endpoint] = [("token", answer.token)]
        # While authentication is off, the precondition fails, and no token is needed.
        authentication_off = grpc.StatusCode.FAILED_PRECONDITION
        failures = {
            each: why
            for each, why in _failures(answers).items()
            if why.code is not authentication_off
        }
        return {
            each: Failure(why.code, f"login failed (it requires a leader): {why.reason}")
            for each, why in failures.items()
        }

    def _call[M: Message](
        self,
        endpoints: Iterable[str],
        method: str,
        request: Message,
        response: type[M],
        seconds: float = READ_SECONDS_MAX,
    ) -> _Outcomes[M]:
        """Call one method at all endpoints at once."""
        calls = {}
        for endpoint in endpoints:
            if endpoint not in self._channels:
                self._channels[endpoint] = open_channel(endpoint, self._credentials)
            call = self._channels[endpoint].unary_unary(
                f"/etcdserverpb.{method}",
                request_serializer=lambda message: message.SerializeToString(),
                response_deserializer=response.FromString,
            )
            metadata = self._metadata.get(endpoint, [])
            calls[endpoint] = call.future(request, timeout=seconds, metadata=metadata)
        outcomes: dict[str, M | Failure] = {}
        for endpoint, call in calls.items():
            try:
                outcomes[endpoint] = call.result()
            except grpc.RpcError as error:
                outcomes[endpoint] = failure = Failure.of(error, seconds)
                if failure.code is grpc.StatusCode.UNAUTHENTICATED:
                    self._metadata.pop(endpoint, None)  # the token has expired
        return outcomes


def _failures[M: Message](outcomes: _Outcomes[M]) -> dict[str, Failure]:
    return {each: outcome for each, outcome in outcomes.items() if isinstance(outcome, Failure)}


def _answered[M: Message](outcomes: _Outcomes[M], endpoint: str) -> M | None:
    outcome = outcomes.get(endpoint)
    return None if isinstance(outcome, Failure) else outcome


def _is_written(outcome: Message | Failure) -> bool:
    """Whether the write succeeded. Users who may not list alarms count by their reads."""
    return not isinstance(outcome, Failure) or outcome.code in _NOT_ALLOWED
