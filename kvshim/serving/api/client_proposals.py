"""Proposes clients' commands: checks the quota, goes through the log, completes the header."""

from collections.abc import Awaitable
from typing import cast

from kvshim.auth.state import NOBODY
from kvshim.base.errors import RequestError
from kvshim.base.rpc import Answer, AnswerListener, Call, EncodedResponse, PendingReply, Reply
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.cluster.proposals.write_gate import WriteGate
from kvshim.cluster.upkeep.quota import Quota
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import LoginResponse
from kvshim.serving.api.authenticator import Authenticator
from kvshim.serving.api.header import Headers
from kvshim.store.apply.commands import Command
from kvshim.store.mvcc.encoding import varint
from kvshim.store.mvcc.ranges import HEADER_TAG

type _Message = (
    rpc_pb2.CompactionResponse
    | rpc_pb2.LeaseGrantResponse
    | rpc_pb2.LeaseRevokeResponse
    | rpc_pb2.AlarmResponse
    | rpc_pb2.AuthEnableResponse
    | rpc_pb2.AuthDisableResponse
    | rpc_pb2.AuthUserAddResponse
    | rpc_pb2.AuthUserDeleteResponse
    | rpc_pb2.AuthUserChangePasswordResponse
    | rpc_pb2.AuthUserGrantRoleResponse
    | rpc_pb2.AuthUserRevokeRoleResponse
    | rpc_pb2.AuthRoleAddResponse
    | rpc_pb2.AuthRoleDeleteResponse
    | rpc_pb2.AuthRoleGrantPermissionResponse
    | rpc_pb2.AuthRoleRevokePermissionResponse
    | LoginResponse
)


class ClientProposals(AnswerListener):
    """Proposes the commands of clients. Event loop."""

    def __init__(
        self,
        proposer: Proposer,
        quota: Quota,
        headers: Headers,
        auth: Authenticator,
        gate: WriteGate,
    ) -> None:
        self._gate = gate
        self._proposer = proposer
        self._quota = quota
        self._headers = headers
        self._auth = auth
        self._registry = auth.registry

    def new_id(self) -> int:
        """A unique number for an object that a command creates, such as a lease."""
        return self._proposer.new_id()

    async def propose[C: _Message | EncodedResponse](
        self, command: Command, response: type[C], call: Call
    ) -> C:
        """Replicate and apply a client's command.

        Returns its complete response, or raises `RequestError`. A command that stores nothing
        passes the quota.
        """
        admitted = await self._quota.check(command)
        try:
            if command.kind != "alarm":  # health checks list the alarms
                self._gate.check()
            if self._registry.state.enabled:
                caller = await self._auth.identify(call) or NOBODY
                command.user, command.auth_revision = caller.user, caller.revision
            answer = await self._proposer.propose(command, response)
        finally:
            self._quota.release(admitted)
        self.complete(answer)
        return answer

    async def lacks_user(self, call: Call) -> bool:
        """True if apply will refuse this client's commands, because it has not logged in."""
        return self._registry.state.enabled and await self._auth.identify(call) is None

    def begin(self, command: Command, call: Call) -> PendingReply | Awaitable[Reply]:
        """Like `propose`, for a command of KV.

        Creates no task if the command only has to wait for the log.
        """
        waits = self._registry.state.enabled or self._proposer.must_wait
        if waits or self._gate.deleted or not self._quota.fits(command):
            return self._propose_encoded(command, call)
        pending = self._proposer.begin(command)
        pending.then(self)
        return pending

    async def _propose_encoded(self, command: Command, call: Call) -> Reply:
        return (await self.propose(command, EncodedResponse, call)).encode()

    def on_answer(self, answer: Answer) -> None:
        self.complete(answer)

    def complete(self, answer: Answer) -> None:
        """Complete the header of a response that apply created. A refusal has no header."""
        if isinstance(answer, EncodedResponse):
            header = self._headers.encode(answer.revision)
            answer.header = HEADER_TAG + varint(len(header)) + header
        elif not isinstance(answer, RequestError):
            self._headers.fill(cast("_Message", answer).header)

    async def propose_without_user[M: _Message](self, command: Command, response: type[M]) -> M:
        """Like `propose`, for a command that needs neither a user nor space."""
        answer = await self._proposer.propose(command, response)
        self._headers.fill(answer.header)
        return answer
