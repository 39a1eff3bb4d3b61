"""The joining node's side: finds the CA, proves that it has the token, stores the certificate.
Event loop.

The node first opens a connection only for its TLS handshake, and reads the certificates that the
server presents. The calls that follow trust only the CA with the token's fingerprint. The node
stores its key first and its certificate last, so a join can be repeated at any time: a node has
joined once it has a certificate.
"""

import asyncio
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from kvshim.advice.damage_steps import find_newest_data
from kvshim.advice.detection import own_machine
from kvshim.base.advice import Step, under
from kvshim.base.errors import os_errors_as
from kvshim.base.version import FORMAT_VERSION
from kvshim.cluster.membership.joined import Joined, Peer
from kvshim.cluster.membership.member_calls import (
    CHALLENGE,
    CLUSTER_INFO,
    JOIN,
    AddressCalls,
    MemberCall,
    UnreadableReply,
    ask_address,
)
from kvshim.cluster.membership.removal import refuse_removed
from kvshim.config.model import Config
from kvshim.config.own_host import can_listen_at, is_own_host, own_host
from kvshim.config.url import ANYWHERE, Url, parse_url
from kvshim.pb.kvshim.join_pb2 import (
    ChallengeAnswer,
    ChallengeRequest,
    JoinAnswer,
    JoinRequest,
    JoinStatement,
)
from kvshim.pb.kvshim.member_pb2 import ClusterInfo, ClusterInfoRequest, Member
from kvshim.pki.certificates import (
    PkiError,
    PrivateKey,
    fingerprint,
    inspect,
    key_pem,
    make_csr,
    verify_issued,
)
from kvshim.pki.files import Pki
from kvshim.pki.peer_identity import authorize
from kvshim.pki.tls_contexts import joining_context, probe_context, shown_ca
from kvshim.pki.tokens import JoinToken
from kvshim.store.backend.member_file import Began, read_member
from raft.transport.calls import Caller
from raft.transport.dialler import Dialler
from raft.transport.options import CallRefused, Formats, TransportOptions
from raft.transport.resolver import Resolver, connect, is_numeric
from raft.types import LogError

CALL_TIMEOUT_SECONDS: Final = 20.0
PROBE_TIMEOUT_SECONDS: Final = 5.0
_MEMBER_LOOKUP_SECONDS: Final = 1.0
REDIRECTS_MAX: Final = 8

_VALIDITY_ERRORS: Final = {9: "is not yet valid", 10: "has expired"}
"""OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED."""


class JoinFailed(PkiError):
    """The node did not join; the message says why. The same command can be run again."""


class JoinRefused(JoinFailed):
    """A member of the cluster refused; the message comes from that member."""


class TokenUnusable(JoinFailed):
    """No member that knows the token could be asked."""


class _TokenRefused(JoinRefused, TokenUnusable):
    """A member gave no challenge for the token."""


def calls_before_joining(data_dir: Path) -> AddressCalls:
    """The calls of a node that is not a member yet."""
    options = TransportOptions(
        snapshot_dir=data_dir,
        formats=Formats(FORMAT_VERSION),
        connect_seconds=CALL_TIMEOUT_SECONDS / 4,
        handshake_seconds=10.0,
    )
    return Caller(Dialler.of_non_member(options), lambda _: ())


@dataclass(frozen=True, slots=True)
class Newcomer:
    """The node as a member: its name, and the URLs by which others reach it."""

    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...] = ()
    failure_domain: str = ""


async def join(
    data_dir: Path,
    address: str,
    token: JoinToken,
    newcomer: Newcomer,
    calls: AddressCalls,
    *,
    wall_clock: Callable[[], float] = time.time,
) -> Joined | None:
    """Join a cluster, or get a new certificate for a member whose certificate has expired.

    `address` is the `host:port` of a member. Returns None if this node has already joined that
    cluster, so there is nothing to do. Raises `PkiError`, `MemberRemoved`.
    """
    pki = Pki.of(data_dir)
    key = _key_to_join_with(pki, token, wall_clock())
    url = url_of(address)
    if key is None:
        refuse_removed(data_dir)
        await _confirm_joined(pki, url, token, calls)
        return None
    tls = joining_context(await _find_ca(url, token))
    own_id = _member_in(data_dir, pki)
    answer = await _JoinRequests(calls, tls, token, newcomer, key, data_dir, own_id).send(str(url))
    members = tuple(map(Peer.of, answer.members))
    known = next((member for member in members if member.id == own_id and member.name), None)
    joined = Joined(
        cluster_id=answer.cluster_id,
        member_id=answer.member_id,
        name=known.name if known else newcomer.name,
        peer_urls=known.peer_urls if known else newcomer.peer_urls,
        client_urls=newcomer.client_urls,
        members=members,
    )
    _check(answer, token, key)
    if not pki.exists():
        joined.save(data_dir)
    pki.keep_certificate(key_pem(key), answer.certificate, answer.ca_certificate)
    return joined


async def ask_before_replacing(
    address: str, token: JoinToken, old_id: int, calls: AddressCalls
) -> ClusterInfo:
    """The cluster, if the token may replace that member now. Raises `PkiError`."""
    url = url_of(address)
    tls = joining_context(await _find_ca(url, token))
    challenge = await _call(calls, tls, str(url), CHALLENGE, ChallengeRequest(token_id=token.id))
    if challenge.refusal:
        raise _TokenRefused(challenge.refusal)
    if challenge.replaces != old_id:
        raise JoinFailed(
            f"the join token does not replace member {old_id:x}: run `kvshim add-node --replace "
            f"{old_id:x}` on a voter, and run the printed command here"
        )
    return await _call(calls, tls, str(url), CLUSTER_INFO, ClusterInfoRequest())


def _key_to_join_with(pki: Pki, token: JoinToken, now: float) -> PrivateKey | None:
    """The node's key; None if its certificate is valid, so it does not have to join."""
    if not pki.exists():
        return pki.joining_key()
    if pki.ca_fingerprint() != token.ca_fingerprint:
        raise other_cluster(pki.folder.parent)
    return None if pki.disproves(now) or pki.node().holds(now) else pki.node_key()


def _member_in(data_dir: Path, pki: Pki) -> int:
    """The id of the member whose data directory this is; 0 for none."""
    if pki.exists():
        return pki.owner()[1]
    note = read_member(data_dir)
    if note is not None and note.member_id:
        return note.member_id
    joined = Joined.load(data_dir)  # version 0.1 wrote no member.json
    return joined.member_id if joined is not None else 0


def other_cluster(data_dir: Path) -> JoinFailed:
    """The refusal of a directory with another cluster's data."""
    return JoinFailed(
        f"data directory {data_dir} belongs to another cluster: use an empty directory. If you"
        " have recovered or restored this node, start it without `kvshim join` instead"
    )


@dataclass(frozen=True, slots=True)
class _JoinRequests:
    """The calls to members, over TLS that trusts only the token's CA."""

    calls: AddressCalls
    tls: ssl.SSLContext
    token: JoinToken
    newcomer: Newcomer
    key: PrivateKey
    data_dir: Path
    own_id: int

    async def send(self, url: str) -> JoinAnswer:
        """Ask the member at `url`, and the voters that it names if it cannot sign certificates."""
        urls, asked, failure = [url], 0, ""
        while urls:
            url = urls.pop(0)
            asked += 1
            try:
                request = ChallengeRequest(token_id=self.token.id)
                challenge = await _call(self.calls, self.tls, url, CHALLENGE, request)
                if not challenge.refusal:
                    return await self._send_proof(url, challenge)
            except _Unreachable as error:
                failure = failure or str(error)
                continue
            failure = challenge.refusal
            if not challenge.elsewhere:
                raise _TokenRefused(failure)
            if asked == 1:  # follow only the first redirect, to avoid loops
                urls = list(challenge.elsewhere)[:REDIRECTS_MAX]
        raise TokenUnusable(failure)

    async def _send_proof(self, url: str, challenge: ChallengeAnswer) -> JoinAnswer:
        note = read_member(self.data_dir)
        if note is not None and note.cluster_id not in (0, challenge.cluster_id):
            raise other_cluster(self.data_dir)
        statement = JoinStatement(
            token_id=self.token.id,
            nonce=challenge.nonce,
            cluster_id=challenge.cluster_id,
            member_id=challenge.member_id,
            ca_fingerprint=self.token.ca_fingerprint,
            csr=make_csr(self.key),
            name=self.newcomer.name,
            peer_urls=self.newcomer.peer_urls,
            client_urls=self.newcomer.client_urls,
            failure_domain=self.newcomer.failure_domain,
            joiner_id=self.own_id,
        ).SerializeToString()
        request = JoinRequest(statement=statement, proof=self.token.prove(statement))
        answer = await _call(self.calls, self.tls, url, JOIN, request)
        if answer.refusal:
            raise JoinRefused(answer.refusal)
        return answer


async def _call[Request, Reply](
    calls: AddressCalls,
    tls: ssl.SSLContext,
    url: str,
    call: MemberCall[Request, Reply],
    request: Request,
) -> Reply:
    try:
        return await ask_address(calls, url, call, request, CALL_TIMEOUT_SECONDS, tls=tls)
    except ssl.SSLCertVerificationError as error:
        raise TokenUnusable(_certificate_error(url, error)) from None
    except UnreadableReply:
        raise JoinFailed(
            f"the server at {url} sent an invalid response: check that this is the peer "
            "address of a kvshim node"
        ) from None
    except (OSError, TimeoutError, CallRefused, LogError) as error:
        raise _Unreachable(url, error) from None


def _certificate_error(url: str, error: ssl.SSLCertVerificationError) -> str:
    """Why the certificates of a server were not accepted, so that nothing was sent to it."""
    validity_error = _VALIDITY_ERRORS.get(error.verify_code)
    if validity_error is None:
        return (
            f"the server at {url} has no valid certificate for the cluster that issued the token, "
            "so nothing was sent to it"
        )
    now = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime())
    return (
        f"the certificate of the server at {url} {validity_error} according to this machine's "
        f"clock ({now}): check the clocks of both machines, and join again; if they are right, "
        "run `kvshim status` on that server"
    )


def _check(answer: JoinAnswer, token: JoinToken, key: PrivateKey) -> None:
    """Raise `PkiError` unless the answer has a valid certificate for this node's key."""
    if fingerprint(answer.ca_certificate) != token.ca_fingerprint:
        raise JoinFailed("the server returned a CA that does not match the token")
    verify_issued(answer.certificate, answer.ca_certificate, make_csr(key))
    reason = authorize(answer.certificate, answer.cluster_id, answer.member_id)
    if reason is not None or not answer.member_id:
        raise JoinFailed("the server returned a certificate that is not for this node")


async def _open_tls(url: Url, tls: ssl.SSLContext, seconds: float) -> asyncio.StreamWriter:
    sock = await connect(Resolver(), url.host, url.port, seconds)
    async with asyncio.timeout(seconds):
        _, writer = await asyncio.open_connection(sock=sock, ssl=tls, server_hostname=url.host)
    return writer


async def _find_ca(url: Url, token: JoinToken) -> bytes:
    """The CA with the token's fingerprint (DER).

    It comes from a TLS handshake, in which this node reveals neither the token nor its name.
    """
    try:
        writer = await _open_tls(url, probe_context(), CALL_TIMEOUT_SECONDS)
    except (OSError, TimeoutError) as error:
        raise _Unreachable(url.address, error).with_advice(_if_own_address(url)) from None
    try:
        return shown_ca(writer.get_extra_info("ssl_object"), token.ca_fingerprint)
    finally:
        writer.transport.abort()


def _if_own_address(url: Url) -> list[Step]:
    """`add-node` takes the address of the default route, which NAT cards all have in common."""
    if url.is_local or not is_numeric(url.host) or not is_own_host(url.host):
        return []
    text = (
        f"{url.host} is also this machine's address, so on the first node, print a new join command"
        " with a HOST that this machine can reach"
    )
    return [Step(text, "kvshim add-node --address HOST")]


async def _confirm_joined(pki: Pki, url: Url, token: JoinToken, calls: AddressCalls) -> None:
    """Raise `JoinFailed` if the node at `url` is this member, or its cluster lacks this member.

    If no member answers, this check passes: `join` may be the node's usual command.
    """
    data_dir = pki.folder.parent
    tls = joining_context(pki.ca_certificate())
    if (certificate := await _certificate_at(url, tls)) is None:
        return
    (known, own_id), server = pki.owner(), inspect(certificate)
    if server.cluster_id != known:
        raise JoinFailed(
            f"data directory {data_dir} belongs to the old cluster {known:x}, from which "
            f"the cluster at {url.address} was recovered: move the directory aside, since it may "
            "hold writes that the new cluster lacks, and join again"
        )
    if server.member_id == own_id:
        raise _refusal_of_clone(data_dir, url.address)
    if await _is_unlisted(calls, tls, str(url), token, own_id):
        raise _refusal_of_unlisted(data_dir, own_id)


async def is_running_at(pki: Pki, url: Url) -> bool:
    """Does a process at `url` have a certificate of this member?"""
    if (certificate := await _certificate_at(url, joining_context(pki.ca_certificate()))) is None:
        return False
    server = inspect(certificate)
    return (server.cluster_id, server.member_id) == pki.owner()


async def _certificate_at(url: Url, tls: ssl.SSLContext) -> bytes | None:
    try:
        writer = await _open_tls(url, tls, PROBE_TIMEOUT_SECONDS)
    except OSError, TimeoutError:
        return None
    try:
        certificate: bytes = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    finally:
        writer.transport.abort()
    return certificate


async def _is_unlisted(
    calls: AddressCalls, tls: ssl.SSLContext, url: str, token: JoinToken, own_id: int
) -> bool:
    """A member that was down at its removal has no record of it. False without proof.

    The voter may only lag. It gives a challenge after a linearizable read, so its list is current
    from then on.
    """

    async def is_listed() -> bool:
        info = await _call(calls, tls, url, CLUSTER_INFO, ClusterInfoRequest())
        return any(member.id == own_id for member in info.members.members)

    with suppress(JoinFailed, TimeoutError):
        async with asyncio.timeout(PROBE_TIMEOUT_SECONDS):
            if not await is_listed():
                request = ChallengeRequest(token_id=token.id)
                challenge = await _call(calls, tls, url, CHALLENGE, request)
                return not challenge.refusal and not await is_listed()
    return False


def _refusal_of_unlisted(data_dir: Path, own_id: int) -> JoinFailed:
    """A cluster on an old disk image does not list a later member, which has the lost writes."""
    here = replace(own_machine(data_dir), is_stopped=True)
    steps = [
        *under("if this member was removed or replaced", _join_without_data(data_dir)),
        *under("otherwise", find_newest_data(here)),
    ]
    return JoinFailed(
        f"{data_dir} has the data of member {own_id:x}, which that cluster does not list, so this"
        " machine has not joined"
    ).with_advice(steps)


def _refusal_of_clone(data_dir: Path, address: str) -> JoinFailed:
    """A clone of the only voter would serve as a second cluster, and neither would notice."""
    steps = [
        Step("check which of the two machines is the clone, and keep the original's data"),
        *under("if this machine is the clone", _join_without_data(data_dir)),
    ]
    finding = f"{data_dir} has the data of the member that is running at {address}"
    return JoinFailed(f"{finding}, so this machine has not joined").with_advice(steps)


def refuse_first_node(data_dir: Path) -> None:
    """Raise `JoinFailed` unless this member, which has no `joined.json`, came by joining.

    `join` is never the first node's usual command. So this is its clone, even if the original does
    not answer, as when a firewall still blocks the peer port.
    """
    if is_first_node(data_dir):
        steps = [
            Step("start the node without `kvshim join`", condition="if this is the first node"),
            *under("if this machine is a clone of it", _join_without_data(data_dir)),
        ]
        raise JoinFailed(
            f"{data_dir} has the data of the cluster's first node, so this machine has not joined"
        ).with_advice(steps)


def is_first_node(data_dir: Path) -> bool:
    """For a member that has no `joined.json`: did it come otherwise than by joining?"""
    note = read_member(data_dir)
    return note is None or note.began is not Began.JOINED


def _join_without_data(data_dir: Path) -> list[Step]:
    aside = own_machine(data_dir).move_data_aside()
    loses = "any write that only this directory has"
    return [replace(aside, loses=loses), Step("repeat this command")]


class _Unreachable(TokenUnusable):
    """No member answers at this address."""

    def __init__(self, address: str, error: BaseException) -> None:
        reason = getattr(error, "strerror", None) or str(error) or "timed out"
        if isinstance(error, TimeoutError):
            reason += "; check the firewalls and, over a VPN, the MTU"
        super().__init__(f"cannot reach {address}: {reason}")


def url_of(address: str) -> Url:
    """The URL of a member at `host:port`. Raises `JoinFailed`."""
    try:
        url = parse_url(address if "://" in address else f"https://{address}")
    except ValueError as error:
        raise JoinFailed(f"invalid address {address}: {error}") from None
    if not url.tls or url.is_unix or not url.host:
        raise JoinFailed(f"invalid address {address}: expected host:port")
    return url


def in_place_of(old: Member, newcomer: Newcomer, config: Config) -> Newcomer:
    """Take over what no flag sets: name, failure domain, and addresses that this machine has."""
    hosts = [parse_url(url).host for url in old.peer_urls]
    is_given = config.peer_urls_given or config.advertise_peer_urls_given
    keeps_urls = not is_given and all(map(is_own_host, hosts))
    return replace(
        newcomer,
        name=old.name if old.name and config.name == "default" else newcomer.name,
        peer_urls=tuple(old.peer_urls) if keeps_urls else newcomer.peer_urls,
        failure_domain=newcomer.failure_domain or old.failure_domain,
    )


def host_towards(address: str, seconds: float = CALL_TIMEOUT_SECONDS) -> str:
    """The address by which this machine reaches the cluster. Nothing is sent."""
    url = url_of(address)
    with os_errors_as(PkiError, f"cannot reach {address}"):
        host, *_ = Resolver().find_blocking(url.host, seconds)
        family, kind, _, _, target = socket.getaddrinfo(host, url.port, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind) as probe:
            probe.connect(target)
            return str(probe.getsockname()[0])


def host_of_member(address: str, joined: Joined) -> str:
    """`host_towards` for a node that has joined, and must start although `address` is gone."""
    with suppress(PkiError):
        return host_towards(address, _MEMBER_LOOKUP_SECONDS)
    urls = map(parse_url, (*joined.peer_urls, *joined.client_urls))
    hosts = (url.host for url in urls if is_numeric(url.host) and not url.is_local)
    return next(filter(is_own_host, hosts), own_host())


def listen_url(url: Url) -> Url:
    """The listen address for an advertised `url`, which may have a host name or a NAT address."""
    with suppress(ValueError):  # a host name
        if url.is_local or can_listen_at(str(ip_address(url.host))):
            return url
    return replace(url, host=ANYWHERE)
