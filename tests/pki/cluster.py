"""A cluster for tests of trust: real files, real TLS sockets, and tokens in a real store.

There is no log between the voters. They share one store, as members do once an entry is applied on
all of them.
"""

import asyncio
import ssl
import time
from contextlib import asynccontextmanager
from pathlib import Path

from kvshim.base.errors import RequestError
from kvshim.cluster.joining.admission import Admission
from kvshim.cluster.joining.certificates import CertificateRenewer
from kvshim.cluster.joining.joiner import Newcomer, calls_before_joining, join
from kvshim.cluster.joining.peer_trust import PeerTrust
from kvshim.cluster.membership.member_calls import CLUSTER_INFO, answer_caller
from kvshim.logs import make_logger
from kvshim.pb.kvshim.member_pb2 import ClusterInfo, Member, Members
from kvshim.pki.certificates import CertificateAuthority, inspect, key_pem, make_csr, new_key
from kvshim.pki.files import Pki
from kvshim.pki.issuing import at, self_signed
from kvshim.pki.tls_contexts import PeerContexts
from kvshim.pki.tokens import JoinToken
from kvshim.store.apply.dispatch import Applier
from kvshim.store.apply.join_tokens import find_token
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from raft.transport.options import CallRefused, Identity, TransportOptions
from raft.transport.transport import PeerTransport

CLUSTER_ID = 0xC105
YEAR = 365 * 86_400.0


def dated_ca(now: float) -> CertificateAuthority:
    """A CA as versions up to 0.3.0 create it."""
    key = new_key()
    certificate = self_signed(key, "kvshim cluster", at(now - 300), at(now + 20 * YEAR))
    return CertificateAuthority(key_pem(key), certificate)


def make_expired(voter, pki, member_id, key=None):
    """Give a member a certificate that has expired."""
    key = key or pki.node_key()
    old = voter.pki.authority().issue(
        make_csr(key), CLUSTER_ID, member_id, ["127.0.0.1"], voter.shared.now - 1.1 * YEAR
    )
    pki.keep_certificate(key_pem(key), old, voter.pki.ca_certificate())
    assert inspect(old).not_after < voter.shared.now


class KeptLines:
    """A log output that keeps its lines."""

    def __init__(self):
        self.text = ""

    def write(self, line):
        self.text += line.decode()


class SharedState:
    """The applied state that all members share."""

    def __init__(self, path: Path):
        self.store = Store(Backend.open(path / "kv-1.db"))
        self.applier = Applier(())
        self.members: list[Member] = []
        self.removed: set[int] = set()
        self.running: set[int] = set()
        self.index = 0
        self.now = time.time()

    def apply(self, command):
        self.index += 1
        with self.store.write() as batch:
            response = self.applier.apply(batch, command, 1).response
            batch.set_applied(self.index, 1)
        if isinstance(response, RequestError):
            raise response
        return response


class Voter:
    """One member: its files, its `Cluster`, its server."""

    def __init__(self, shared: SharedState, data_dir: Path, member_id: int):
        self.shared = shared
        self.cluster_id, self.member_id = CLUSTER_ID, member_id
        self.pki = Pki.of(data_dir)
        self.lines = KeptLines()
        self.monotonic = 0.0
        self.fail_next_add = False
        self.ahead = 0.0

    def now(self):
        return self.shared.now + self.ahead

    # `kvshim.cluster.joining.admission.AdmittingCluster`

    def members(self):
        return self.shared.members

    async def answers(self, member_id):
        return member_id in self.shared.running

    async def add(self, member):
        if self.fail_next_add:
            self.fail_next_add = False
            raise RequestError("etcdserver: request timed out")
        await asyncio.sleep(0.01)  # lets two concurrent joins overlap
        if any(known.id == member.id for known in self.shared.members):
            raise RequestError("etcdserver: member ID already exist")
        self.shared.members.append(member)

    async def remove(self, member_id):
        self.shared.members[:] = [m for m in self.shared.members if m.id != member_id]
        self.shared.removed.add(member_id)

    async def confirm_members(self):
        pass

    async def token(self, token_id):
        with self.shared.store.read() as view:
            return find_token(view, token_id)

    async def propose(self, command, response):
        await asyncio.sleep(0)  # lets other commands come in between, as a log does
        answer = self.shared.apply(command)
        assert isinstance(answer, response)
        return answer

    # Its server

    async def serve(self):
        self.tls = PeerContexts(self.pki)
        log = make_logger(self.lines, [lambda _, fields: repr(fields).encode()], 10)
        self.trust = PeerTrust(
            self.pki.folder.parent,
            CLUSTER_ID,
            self.members,
            log,
            removed=self.shared.removed,
            wall_clock=self.now,
        )
        options = TransportOptions(
            snapshot_dir=self.pki.folder.parent / "snapshots",
            server_tls=self.tls.server,
            client_tls=self.tls.client,
            authorize=self.trust.authorize,
            is_removed=self.shared.removed.__contains__,
        )
        # One run id for all, so that only its certificate can get a copy of a member refused.
        self.transport = LosingTransport(
            Identity(CLUSTER_ID, self.member_id, run_id=1), NoReceiver(), options=options
        )
        self.admission = Admission(
            self.pki,
            self,
            log,
            ranks=self.trust.ranks,
            wall_clock=self.now,
            clock=lambda: self.monotonic,
        )
        self.members_changed = asyncio.Event()
        self.step_done = asyncio.Event()
        self.keeper = CertificateRenewer(
            self.pki,
            self.tls,
            self,
            self.transport,
            log=log,
            changed=self._changed,
            wall_clock=self.now,
        )
        self.admission.serve(self.transport)
        answer_caller(self.transport, CLUSTER_INFO, self._cluster_info)
        ((_, self.port),) = self.transport.bind([("127.0.0.1", 0, True)])
        self.address = f"127.0.0.1:{self.port}"
        await self.transport.start()

    async def _cluster_info(self, _request, _caller):
        return ClusterInfo(cluster_id=CLUSTER_ID, members=Members(members=self.members()))

    async def _changed(self):
        self.step_done.set()
        await self.members_changed.wait()
        self.members_changed.clear()

    async def stop(self):
        await self.transport.stop()


class NoReceiver:
    """A `raft.transport.Receiver` without a log."""

    def received(self, messages):
        raise AssertionError(messages)

    def unreachable(self, member):
        pass

    async def snapshot_received(self, message, path):
        raise AssertionError(message)


class LosingTransport(PeerTransport):
    """A real transport that loses answers to joining nodes."""

    answers_lost = 0

    def handle(self, method, handler, *, open_to_non_members=False):
        async def losing(payload, peer):
            answer = await handler(payload, peer)
            if method == "join" and self.answers_lost:
                self.answers_lost -= 1
                raise CallRefused("lost", "the answer was lost")
            return answer

        super().handle(method, losing, open_to_non_members=open_to_non_members)


class Calls:
    """The calls of a node that is no member; tests override them to interfere."""

    def __init__(self):
        self._calls = calls_before_joining(Path("unused"))

    async def call(self, url, method, payload, timeout, *, tls):  # noqa: ASYNC109
        return await self._calls.call(url, method, payload, timeout, tls=tls)


@asynccontextmanager
async def cluster_of_one(
    path: Path, *, founded_at: float | None = None, ca: CertificateAuthority | None = None
):
    """The first member, which holds the CA's key."""
    shared = SharedState(path)
    first = Voter(shared, path / "first", 1)
    if ca is not None:
        first.pki.folder.mkdir(parents=True)
        first.pki.ca_file.write_text(ssl.DER_cert_to_PEM_cert(ca.certificate_der))
        first.pki.keep_ca_key(ca.key_pem)
    first.pki.found(CLUSTER_ID, 1, ["127.0.0.1"], founded_at or shared.now)
    await first.serve()
    shared.members.append(Member(id=1, name="first", peer_urls=(f"https://{first.address}",)))
    try:
        yield first
    finally:
        await first.stop()
        shared.store.backend.close()


@asynccontextmanager
async def second_voter(first: Voter, data_dir: Path, joined):
    """A second node that has joined, serves, and was promoted to voter."""
    second = Voter(first.shared, data_dir, joined.member_id)
    await second.serve()
    known = Member(id=joined.member_id, name=joined.name, peer_urls=(f"https://{second.address}",))
    first.shared.members[:] = [
        known if m.id == joined.member_id else m for m in first.shared.members
    ]
    try:
        yield second
    finally:
        await second.stop()


@asynccontextmanager
async def recording_server(chain: ssl.SSLContext):
    """A server that records everything sent to it."""
    heard = bytearray()

    async def listen(reader, writer):
        try:
            while data := await reader.read(4096):
                heard.extend(data)
        except OSError:
            pass
        finally:
            writer.close()

    server = await asyncio.start_server(listen, "127.0.0.1", 0, ssl=chain)
    try:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}", heard
    finally:
        server.close()


HOSTS = {"second": "10.0.0.2", "third": "10.0.0.3", "a": "10.0.0.4", "b": "10.0.0.5"}


def newcomer(name="second"):
    host = HOSTS[name]
    return Newcomer(name, (f"https://{host}:2380",), (f"https://{host}:2379",))


async def new_token(voter, **options):
    token, _ = await voter.admission.make_token(**options)
    return JoinToken.parse(token.text)


def join_cluster(voter, data_dir, token, name="second", **options):
    return join(data_dir, voter.address, token, newcomer(name), Calls(), **options)
