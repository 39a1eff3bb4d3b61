"""The voter's side of joining: makes tokens, checks proofs, signs certificates. Event loop.

A joining node asks for a challenge, answers it with a statement and its proof, and gets a
certificate. `_join` redeems the token through the log, adds the member, and signs its certificate.
A crash between these steps does no harm, because repeating a step with the same key changes
nothing: the key determines the new member's id, and a token that this key has redeemed stays valid
for it until it expires.

A child process does the cryptography. Only the operator, a member, and a caller that knows the id
of a valid token can cause one, and they take turns.
"""

import asyncio
import hashlib
import hmac
import secrets
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final, Protocol

from google.protobuf.message import Message

from kvshim.admin.calls import (
    ADD_NODE,
    REMOVE_NODE,
    AddNodeReply,
    AddNodeRequest,
    AdminHandler,
    MemberRequest,
    RemoveNodeReply,
)
from kvshim.base.errors import Code, KvshimError, RequestError
from kvshim.base.text import shell
from kvshim.cluster.joining.attempt_limiter import AttemptLimiter
from kvshim.cluster.joining.child_queue import ChildQueue
from kvshim.cluster.joining.replacement import LiveMembers, check_place, refuse_running
from kvshim.cluster.joining.statements import URLS_MAX, check_statement, statement_of
from kvshim.cluster.membership.member_calls import (
    CA_KEY,
    CHALLENGE,
    CLIENT_CA,
    JOIN,
    RENEW,
    answer_caller,
)
from kvshim.config.url import parse_url
from kvshim.logs import LogEvent, Logger
from kvshim.pb.kvshim.join_pb2 import (
    CaKeyAnswer,
    CaKeyRequest,
    ChallengeAnswer,
    ChallengeRequest,
    ClientCaAnswer,
    ClientCaRequest,
    JoinAnswer,
    JoinedMember,
    JoinRequest,
    JoinStatement,
    RenewAnswer,
    RenewRequest,
)
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pb.kvshim.token_pb2 import (
    Token,
    TokenAddRequest,
    TokenAddResponse,
    TokenSpendRequest,
    TokenSpendResponse,
)
from kvshim.pki import operations, tokens
from kvshim.pki.decoding import decode
from kvshim.pki.files import Pki
from kvshim.pki.operations import KeyAndCertificate
from kvshim.pki.peer_identity import authorize
from kvshim.pki.tokens import JoinToken
from kvshim.store.apply.commands import Command
from raft.transport import PeerTransport
from raft.transport.options import CallPeer

TOKEN_TTL_SECONDS: Final = 15 * 60
TOKEN_LEFT_MS_MAX: Final = 2 * 86_400_000
"""No token lives longer than a day. If one has more than this left, a clock is or was wrong."""
NONCE_TTL_SECONDS: Final = 60
FAILED_ATTEMPTS_MAX: Final = 5
"""After this many failed attempts, further ones with this token or address are refused."""
ADDRESS_WINDOW_SECONDS: Final = 60.0
ADDRESSES_MAX: Final = 1024
NO_CA_KEY: Final = "this member does not have the CA key: use a voter instead"

_UNKNOWN_TOKEN: Final = (
    "the join token is unknown or has expired: create a new one with kvshim add-node"
)


class AdmissionRefused(KvshimError):
    """The request is refused. The message is for the node or operator that sent it."""


class AdmittingCluster(LiveMembers, Protocol):
    """The part of the cluster that admission reads and changes."""

    @property
    def cluster_id(self) -> int: ...

    @property
    def member_id(self) -> int:
        """The id of this member."""
        ...

    async def add(self, member: Member) -> None:
        """Add a member, whose role the cluster chooses; returns when that is applied.

        Raises `RequestError` or `KvshimError`, for example if the id belongs to a removed member.
        """
        ...

    async def remove(self, member_id: int) -> None:
        """Remove a member; returns when that is applied. Raises like `add`."""
        ...

    async def confirm_members(self) -> None:
        """Wait until `members` has every committed change. Raises `RequestError`."""
        ...

    async def token(self, token_id: bytes) -> Token | None:
        """The token, or None. A linearizable read."""
        ...

    async def propose[M: Message](self, command: Command, response: type[M]) -> M:
        """See `Proposer.propose`."""
        ...


class Admission:
    """Answers the calls of `protos/kvshim/join.proto`, and the operator's `add-node`."""

    def __init__(
        self,
        pki: Pki,
        cluster: AdmittingCluster,
        log: Logger,
        *,
        ranks: Mapping[int, int],
        wall_clock: Callable[[], float] = time.time,
        clock: Callable[[], float] = time.monotonic,
        open_address: Callable[[str], Awaitable[None]] | None = None,
        is_listening: Callable[[], bool] = lambda: True,
        joiners_flags: Sequence[str] = (),
        machine_flags: Sequence[str] = (),
    ) -> None:
        """`open_address` gives the first member of a cluster an https:// peer address when a second
        one is to join: the operator's HOST[:PORT], or a default for an empty text. It may raise a
        `KvshimError`. `is_listening` is False if the listed address has to be opened again.
        `joiners_flags` are appended to the command line for new members. `ranks` is
        `PeerTrust.ranks`.
        """
        self._pki = pki
        self._cluster = cluster
        self._log = log
        self._ranks = ranks
        self._wall_clock = wall_clock
        self._open_address = open_address
        self._is_listening = is_listening
        self._joiners_flags = joiners_flags
        self._machine_flags = machine_flags
        self._address_lock = asyncio.Lock()
        self._proof_lock = asyncio.Lock()
        self._children = ChildQueue()
        self._nonce_key = secrets.token_bytes(32)
        self._address_attempts = AttemptLimiter(
            FAILED_ATTEMPTS_MAX, ADDRESS_WINDOW_SECONDS, ADDRESSES_MAX, clock
        )
        self._token_attempts = AttemptLimiter(
            FAILED_ATTEMPTS_MAX, TOKEN_TTL_SECONDS, ADDRESSES_MAX, clock
        )

    def serve(self, transport: PeerTransport) -> None:
        """Register the handlers for joining nodes and members."""
        answer_caller(transport, CHALLENGE, self._challenge)
        answer_caller(transport, JOIN, self._join)
        answer_caller(transport, RENEW, self._renew)
        answer_caller(transport, CA_KEY, self._ca_key)
        answer_caller(transport, CLIENT_CA, self._client_ca)

    def admin_handlers(self) -> Sequence[AdminHandler]:
        """The handlers for the operator's calls."""
        return ADD_NODE.answered_by(self._admin_add_node), REMOVE_NODE.answered_by(
            self._admin_remove_node
        )

    async def make_token(self, renews: int = 0, replaces: int = 0) -> tuple[JoinToken, int]:
        """Create a token, and return it with its expiry (Unix time in ms).

        `renews` is the id of the member that needs a new certificate, or 0 for a new member.
        `replaces` is the id of the member whose place the new one takes.
        """
        token = JoinToken.create(self._pki.ca_fingerprint())
        verifier = await self._children.run(operations.token_verifier, token.secret)
        now_ms = self._now_ms()
        expires_ms = now_ms + TOKEN_TTL_SECONDS * 1000
        stored = Token(
            id=tokens.token_id(verifier),
            verifier=verifier,
            expires_ms=expires_ms,
            renews=renews,
            replaces=replaces,
        )
        command = Command("token_add", TokenAddRequest(token=stored, now_ms=now_ms))
        await self._cluster.propose(command, TokenAddResponse)
        return token, expires_ms

    # --- the operator ----------------------------------------------------------------------------

    async def _admin_add_node(self, request: AddNodeRequest) -> AddNodeReply:
        await self._children.run(operations.check_ca, self._ca())
        wanted, old = request.address, request.replace
        replaces = find_member(self._cluster.members(), old).id if old else 0
        await refuse_running(self._cluster, replaces)
        async with self._address_lock:  # a concurrent call may also open the address
            address = self._own_address()
            host = address.rpartition(":")[0]
            moves = wanted not in ("", address, host, host.strip("[]"))
            is_alone = len(self._cluster.members()) == 1
            reopens = is_alone and (moves or not self._is_listening())
            if self._open_address is not None and (not address or reopens):
                await self._open_address(wanted)
                address = self._own_address()
            elif moves:
                raise AdmissionRefused(
                    f"other nodes already reach this node at {address}: omit --address"
                )
        if not address:
            raise AdmissionRefused(
                "joining requires TLS, but this node has no https:// peer address"
            )
        renew = request.renew
        renews = find_member(self._cluster.members(), renew).id if renew else 0
        token, expires_ms = await self.make_token(renews, replaces)
        line = f"kvshim join {shell(address)}#{token.text}"
        if replaces:
            line += f" --replace={replaces:x}"
        if self._joiners_flags and not renews:
            line += f" {shell(*self._joiners_flags)}"
        return AddNodeReply(line, address, expires_ms, () if renews else self._machine_flags)

    async def _admin_remove_node(self, request: MemberRequest) -> RemoveNodeReply:
        member = find_member(self._cluster.members(), request.member)
        await self._cluster.remove(member.id)
        return RemoveNodeReply(member.id, member.name)

    def _own_address(self) -> str:
        own = [m for m in self._cluster.members() if m.id == self._cluster.member_id]
        for url in (parse_url(text) for member in own for text in member.peer_urls):
            if url.tls and not url.is_unix:
                return url.address
        return ""

    # --- joining nodes ---------------------------------------------------------------------------

    async def _challenge(self, request: ChallengeRequest, caller: CallPeer) -> ChallengeAnswer:
        try:
            self._check_attempts(caller, request.token_id)
            self._ca()
            token = await self._known_token(caller, request.token_id)
            await refuse_running(self._cluster, token.replaces)
        except _NoCaKey as error:
            return ChallengeAnswer(refusal=str(error), elsewhere=self._voters_urls())
        except (KvshimError, RequestError) as error:
            return ChallengeAnswer(refusal=_public_reason(error))
        return ChallengeAnswer(
            nonce=self._nonce(request.token_id),
            cluster_id=self._cluster.cluster_id,
            member_id=self._cluster.member_id,
            replaces=token.replaces,
        )

    async def _join(self, request: JoinRequest, caller: CallPeer) -> JoinAnswer:
        try:
            statement = statement_of(request)
            self._check_attempts(caller, statement.token_id)
            ca = self._ca()
            token, key_hash = await self._check_proof(caller, request, statement, ca)
            id_of_key = _id_of_key(key_hash, self._cluster.cluster_id)
            self._check_identity(token, statement, id_of_key)
            if token.renews == 0:
                await refuse_running(self._cluster, token.replaces)
                check_place(self._cluster.members(), id_of_key, statement.peer_urls, token.replaces)
            token = await self._spend(statement, key_hash)
            member = await self._admit(token, statement)
            if token.replaces != member.id and self._member(token.replaces) is not None:
                await self._cluster.remove(token.replaces)
            certificate = await self._sign(ca, statement.csr, member)
        except (KvshimError, RequestError) as error:
            self._log.warn(LogEvent.JOIN_REFUSED, address=caller.address, reason=str(error))
            return JoinAnswer(refusal=_public_reason(error))
        self._log.info(
            LogEvent.JOIN_ADMITTED,
            address=caller.address,
            member_id=f"{member.id:x}",
            name=member.name,
        )
        return JoinAnswer(
            certificate=certificate,
            ca_certificate=ca[1],
            cluster_id=self._cluster.cluster_id,
            member_id=member.id,
            members=map(_joined_member, self._cluster.members()),
        )

    def _check_attempts(self, caller: CallPeer, token_id: bytes) -> None:
        address_exhausted = self._address_attempts.exhausted(caller.address)
        if address_exhausted or self._token_attempts.exhausted(token_id):
            raise AdmissionRefused(
                "too many failed attempts: wait a minute, or create a new join token"
            )

    async def _known_token(self, caller: CallPeer, token_id: bytes) -> Token:
        token = await self._cluster.token(token_id)
        if token is None or not 0 < token.expires_ms - self._now_ms() <= TOKEN_LEFT_MS_MAX:
            self._address_attempts.count(caller.address)
            raise AdmissionRefused(_UNKNOWN_TOKEN)
        return token

    async def _check_proof(
        self,
        caller: CallPeer,
        request: JoinRequest,
        statement: JoinStatement,
        ca: KeyAndCertificate,
    ) -> tuple[Token, bytes]:
        """The token that the caller has, and the hash of the caller's key."""
        token = await self._known_token(caller, statement.token_id)
        is_addressee = (
            statement.cluster_id == self._cluster.cluster_id
            and statement.member_id == self._cluster.member_id
            and statement.ca_fingerprint == self._pki.ca_fingerprint()
        )
        proven = (token.verifier, request.proof, request.statement, statement.csr)
        async with self._proof_lock:  # each attempt is counted before the next one is allowed
            self._check_attempts(caller, statement.token_id)
            key_hash = await self._children.run(operations.proven_key, ca, *proven)
            if key_hash is None or not is_addressee:
                self._address_attempts.count(caller.address)
                self._token_attempts.count(statement.token_id)
                raise AdmissionRefused("join token verification failed")
        if not self._is_own_nonce(statement.nonce, statement.token_id):
            raise AdmissionRefused("the join handshake timed out: try again")
        check_statement(statement)
        return token, key_hash

    def _check_identity(self, token: Token, statement: JoinStatement, id_of_key: int) -> None:
        """Refuse a certificate for any member except the one whose data the node has."""
        own_id = statement.joiner_id or id_of_key
        if token.renews and own_id != token.renews:
            raise AdmissionRefused(
                f"the join token is for member {token.renews:x}, but this data directory does not "
                "belong to that member: pass its --data-dir"
            )
        if not token.renews and own_id != id_of_key and self._member(own_id) is None:
            raise AdmissionRefused(
                f"this data directory belongs to member {own_id:x}, which was removed from the "
                "cluster: move the directory aside, and join again"
            )
        if not token.renews and own_id != id_of_key:
            raise AdmissionRefused(
                f"this data directory belongs to member {own_id:x}: run `kvshim add-node --renew "
                f"{own_id:x}` to renew its certificate, or `kvshim add-node --replace {own_id:x}` "
                "if its data is unusable"
            )

    async def _spend(self, statement: JoinStatement, key_hash: bytes) -> Token:
        spending = TokenSpendRequest(
            id=statement.token_id, spent_by=key_hash, now_ms=self._now_ms()
        )
        response = await self._cluster.propose(Command("token_spend", spending), TokenSpendResponse)
        return response.token

    async def _admit(self, token: Token, statement: JoinStatement) -> Member:
        """The member that the token admits, added to the cluster if it is new."""
        member_id = token.renews or _id_of_key(token.spent_by, self._cluster.cluster_id)
        known = self._member(member_id)
        if known is not None:
            return known
        if token.renews:
            raise AdmissionRefused(
                "the token renews the certificate of a member that is no longer in the cluster"
            )
        newcomer = Member(
            id=member_id,
            name=statement.name,
            peer_urls=statement.peer_urls,
            client_urls=statement.client_urls,
            learner=True,
            managed=True,
            failure_domain=statement.failure_domain,
            replaces=token.replaces,
        )
        try:
            await self._cluster.add(newcomer)
        except RequestError, KvshimError:
            # A concurrent request of the same node may have added it already.
            known = self._member(member_id)
            if known is None:
                raise
            return known
        return newcomer

    # --- members ---------------------------------------------------------------------------------

    async def _renew(self, request: RenewRequest, caller: CallPeer) -> RenewAnswer:
        try:
            member = await self._confirmed_caller(caller)
            certificate = await self._sign(self._ca(), request.csr, member)
        except (KvshimError, RequestError) as error:
            return RenewAnswer(refusal=str(error))
        return RenewAnswer(certificate=certificate)

    async def _ca_key(self, _: CaKeyRequest, caller: CallPeer) -> CaKeyAnswer:
        try:
            member = await self._confirmed_caller(caller)
            if member.learner:
                raise AdmissionRefused("only voters have the CA key")
            ca = self._ca()
            await self._children.run(operations.check_ca, ca)
        except (KvshimError, RequestError) as error:
            return CaKeyAnswer(refusal=str(error))
        return CaKeyAnswer(key=ca[0])

    async def _client_ca(self, _: ClientCaRequest, caller: CallPeer) -> ClientCaAnswer:
        try:
            self._calling_member(caller)
            certificate = await self._children.run(operations.client_ca, self._ca())
        except (KvshimError, RequestError) as error:
            return ClientCaAnswer(refusal=str(error))
        return ClientCaAnswer(certificate=certificate)

    async def _confirmed_caller(self, caller: CallPeer) -> Member:
        """`_calling_member` by the cluster's current list: one that lags may have a removed one."""
        await self._cluster.confirm_members()
        return self._calling_member(caller)

    def _calling_member(self, caller: CallPeer) -> Member:
        """The member that its certificate names.

        A removed member still has its certificate, so the list of members decides.
        """
        reason = authorize(caller.certificate, self._cluster.cluster_id, 0)
        if reason is not None or caller.certificate is None:
            raise AdmissionRefused(reason or "the peer did not present a certificate")
        member = self._member(decode(caller.certificate).owner()[1])
        if member is None:
            raise AdmissionRefused("the member is not in the cluster")
        return member

    # --- shared ----------------------------------------------------------------------------------

    def _ca(self) -> KeyAndCertificate:
        ca = self._pki.ca()
        if ca is None:
            raise _NoCaKey(NO_CA_KEY)
        return ca

    async def _sign(self, ca: KeyAndCertificate, csr: bytes, member: Member) -> bytes:
        owner, rank = (self._cluster.cluster_id, member.id), self._ranks.get(member.id)
        return await self._children.run(
            operations.issue_above, ca, csr, owner, hosts_of(member), self._wall_clock(), rank
        )

    def _member(self, member_id: int) -> Member | None:
        return next((m for m in self._cluster.members() if m.id == member_id), None)

    def _voters_urls(self) -> list[str]:
        members = self._cluster.members()
        own = self._cluster.member_id
        voters = [m for m in members if not m.learner and m.id != own]
        return [url for member in voters for url in member.peer_urls][:URLS_MAX]

    def _now_ms(self) -> int:
        return int(self._wall_clock() * 1000)

    def _nonce(self, token_id: bytes) -> bytes:
        """A nonce that is valid for one minute and for this token.

        It carries its own time and MAC, so callers cannot make this member accumulate state.
        """
        made = self._now_ms().to_bytes(8, "big") + secrets.token_bytes(16)
        return made + hmac.digest(self._nonce_key, made + token_id, "sha256")

    def _is_own_nonce(self, nonce: bytes, token_id: bytes) -> bool:
        made, mac = nonce[:24], nonce[24:]
        age_ms = self._now_ms() - int.from_bytes(made[:8], "big")
        wanted = hmac.digest(self._nonce_key, made + token_id, "sha256")
        return hmac.compare_digest(mac, wanted) and 0 <= age_ms <= NONCE_TTL_SECONDS * 1000


class _NoCaKey(AdmissionRefused):
    """This member cannot sign certificates; other voters can."""


def _public_reason(error: KvshimError | RequestError) -> str:
    """The reason as a node without a certificate may see it: without the members' state."""
    if isinstance(error, RequestError) and error.code is Code.UNAVAILABLE:
        return (
            "the cluster cannot add members right now: run `kvshim status` on a member to see why,"
            " and then run the same command again"
        )
    return str(error)


def find_member(members: Sequence[Member], wanted: str) -> Member:
    """The member with this id or name. Raises `AdmissionRefused` unless there is just one."""
    found = [m for m in members if wanted == f"{m.id:x}"]
    found = found or [m for m in members if wanted and wanted == m.name]
    if not found:
        raise AdmissionRefused(
            f"member {wanted!r} not found: `kvshim status` lists the names and IDs"
        )
    if len(found) > 1:
        raise AdmissionRefused(
            f"several members are named {wanted!r}: specify the member by its ID"
        )
    return found[0]


def hosts_of(member: Member) -> list[str]:
    """The hosts that a member's certificate has to name: those of its URLs."""
    urls = [parse_url(text) for text in (*member.peer_urls, *member.client_urls)]
    return [url.host for url in urls if not url.is_unix and url.host not in ("0.0.0.0", "::")]


def _id_of_key(public_key_hash: bytes, cluster_id: int) -> int:
    """The id of a new member. It is derived from the key, so repeating a join is idempotent."""
    digest = hashlib.sha256(public_key_hash + cluster_id.to_bytes(8, "big")).digest()
    return int.from_bytes(digest[:8], "big") or 1


def _joined_member(member: Member) -> JoinedMember:
    return JoinedMember(
        id=member.id,
        name=member.name,
        peer_urls=member.peer_urls,
        learner=member.learner,
        spare=member.spare,
    )
