"""Helpers: transports on loopback, a recording receiver, and a proxy that can cut connections."""

import asyncio
import datetime
import ssl
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from raft.core.messages import AppendRequest, Heartbeat, InstallSnapshot, Message
from raft.pb import peer_pb2 as pb
from raft.transport import (
    Announcement,
    CallPeer,
    Hello,
    Identity,
    PeerCertificate,
    PeerTransport,
    Purpose,
    Timed,
    TransportHooks,
    TransportOptions,
)
from raft.transport.frames import FrameKind, frame
from raft.types import Entry, Index, LogError, MemberId, Term

CLUSTER = 0xC1


class Inbox:
    """Records what was received; `until` waits for a condition on it."""

    def __init__(self) -> None:
        self.messages: list[Message] = []
        self.lost: list[MemberId] = []
        self.snapshots: list[tuple[InstallSnapshot, Path]] = []
        self.taking = asyncio.Event()
        self.taking.set()
        self.refusal = ""
        self.changed = asyncio.Event()

    def received(self, messages: Sequence[Message]) -> None:
        self.messages += messages
        self.changed.set()

    def unreachable(self, member: MemberId) -> None:
        self.lost.append(member)
        self.changed.set()

    async def snapshot_received(self, message: InstallSnapshot, path: Path) -> None:
        self.snapshots.append((message, path))
        self.changed.set()
        await self.taking.wait()
        if self.refusal:
            raise LogError(self.refusal)

    async def until(self, condition: Callable[[], Any], seconds: float = 10) -> None:
        async with asyncio.timeout(seconds):
            while not condition():
                self.changed.clear()
                await self.changed.wait()


class Notes(TransportHooks):
    """Records the events that an operator would see."""

    def __init__(self) -> None:
        self.refusals: list[str] = []
        self.failures: list[str] = []
        self.ends: list[str] = []
        self.removals: list[MemberId] = []
        self.announced: dict[MemberId, Announcement] = {}
        self.twice: list[MemberId] = []
        self.told_twice: list[str] = []
        self.times: dict[Timed, float] = {}
        self.changed = asyncio.Event()

    def timed(self, member: MemberId, what: Timed, seconds: float) -> None:
        self.times[what] = seconds
        self.changed.set()

    def removed(self, reported_by: MemberId) -> None:
        self.removals.append(reported_by)
        self.changed.set()

    def announces(self, member: MemberId, announcement: Announcement) -> None:
        self.announced[member] = announcement
        self.changed.set()

    def runs_twice(self, member: MemberId, first: str, second: str) -> None:
        self.twice.append(member)
        self.changed.set()

    def is_second(self, reason: str) -> None:
        self.told_twice.append(reason)
        self.changed.set()

    def refused(self, address: str, reason: str) -> None:
        self.refusals.append(reason)
        self.changed.set()

    def unreachable(self, member: MemberId, address: str, reason: str) -> None:
        self.failures.append(reason)
        self.changed.set()

    def disconnected(self, member: MemberId, purpose: Purpose, reason: str) -> None:
        self.ends.append(reason)
        self.changed.set()

    async def until(self, condition: Callable[[], Any], seconds: float = 10) -> None:
        async with asyncio.timeout(seconds):
            while not condition():
                self.changed.clear()
                await self.changed.wait()


@dataclass
class Host:
    """A member with its transport."""

    transport: PeerTransport
    inbox: Inbox
    notes: Notes
    port: int
    url: str
    directory: Path
    stopped: bool = field(default=False)

    async def stop(self) -> None:
        if not self.stopped:
            self.stopped = True
            await self.transport.stop()


async def host(
    member: int,
    directory: Path,
    *,
    cluster: int = CLUSTER,
    address: str = "127.0.0.1",
    port: int = 0,
    tls: bool = False,
    **changes: Any,
) -> Host:
    """A started member without peers."""
    inbox, notes = Inbox(), Notes()
    quick = {"ping_seconds": 0.1, "dead_seconds": 0.6}
    options = replace(TransportOptions(directory / f"{member}"), **{**quick, **changes})
    transport = PeerTransport(Identity(cluster, member), inbox, options=options, hooks=notes)
    [(_, bound)] = transport.bind([(address, port, tls)])
    await transport.start()
    url = f"http{'s' if tls else ''}://{address}:{bound}"
    return Host(transport, inbox, notes, bound, url, directory / f"{member}")


@asynccontextmanager
async def hosts(*members: Host) -> AsyncIterator[list[Host]]:
    """Stops the members at the end."""
    try:
        yield list(members)
    finally:
        for member in members:
            await member.stop()


@asynccontextmanager
async def answering(hello: pb.HelloAnswer) -> AsyncIterator[str]:
    """The URL of a server that answers every connection with this hello."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(1_000)
        writer.write(frame(FrameKind.HELLO_ANSWER, hello.SerializeToString()))
        await reader.read()
        writer.close()

    server = await asyncio.start_server(answer, "127.0.0.1", 0)
    try:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    finally:
        server.close()


def append(first: int, count: int = 1, size: int = 10, to: int = 2) -> AppendRequest:
    """An append from member 1, in term 5."""
    entries = tuple(
        Entry(Index(index), Term(5), index.to_bytes(8, "big") + bytes(size))
        for index in range(first, first + count)
    )
    return AppendRequest(
        MemberId(1), MemberId(to), Term(5), Index(first - 1), Term(5), entries, Index(0)
    )


def heartbeat(number: int, to: int = 2) -> Heartbeat:
    """A heartbeat from member 1, in term 5."""
    return Heartbeat(MemberId(1), MemberId(to), Term(5), Index(7), number)


class Wire:
    """A TCP proxy to a port, which can hold data back, cut connections, or flip a byte."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._flowing = asyncio.Event()
        self._flowing.set()
        self._writers: set[asyncio.StreamWriter] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self.forwarded = 0
        self.connections = 0
        self.cut_after: int | None = None
        self.flip_at: int | None = None
        self.bytes_per_second: int | None = None
        self.piece_bytes = 65_536
        self.stuck_above = self.piece_bytes
        """A larger piece never arrives, nor does what follows it, as with a wrong MTU."""

    async def __aenter__(self) -> Wire:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.url = f"http://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self.cut()

    def hold(self) -> None:
        """Forward nothing and close nothing, like a network without a route."""
        self._flowing.clear()

    def flow(self) -> None:
        self._flowing.set()

    async def idle(self) -> None:
        """Wait until all connections have ended and their data is forwarded."""
        await asyncio.wait(self._tasks)

    def cut(self) -> None:
        for writer in self._writers:
            writer.transport.abort()
        self._writers.clear()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        self._writers.add(writer)
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        try:
            there, back = await asyncio.open_connection("127.0.0.1", self._port)
        except OSError:
            writer.transport.abort()
            return
        self._writers.add(back)
        ways = [
            asyncio.create_task(self._pump(reader, back, counted=True)),
            asyncio.create_task(self._pump(there, writer, counted=False)),
        ]
        try:
            await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
            back.close()
        finally:
            for way in ways:
                way.cancel()
            writer.transport.abort()
            back.transport.abort()

    async def _pump(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, counted: bool
    ) -> None:
        try:
            while data := await reader.read(self.piece_bytes):
                await self._flowing.wait()
                if len(data) > self.stuck_above:
                    await asyncio.Future()
                if self.bytes_per_second:
                    await asyncio.sleep(len(data) / self.bytes_per_second)
                if counted:
                    start, self.forwarded = self.forwarded, self.forwarded + len(data)
                    if self.flip_at is not None and start <= self.flip_at < self.forwarded:
                        broken = bytearray(data)
                        broken[self.flip_at - start] ^= 1
                        data, self.flip_at = bytes(broken), None
                    if self.cut_after is not None and self.forwarded > self.cut_after:
                        self.cut_after = None
                        return
                writer.write(data)
                await writer.drain()
        except OSError:
            pass


async def echo(payload: bytes, peer: CallPeer) -> bytes:
    return f"{peer.member_id} {peer.address} ".encode() + payload


@dataclass
class Ca:
    """Signs certificates whose common name is a member's id."""

    directory: Path

    def __post_init__(self) -> None:
        self.directory.mkdir(parents=True)
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "ca")])
        self._certificate = self._sign(self._name, self._key.public_key(), ca=True)
        self.file = self.directory / "ca.pem"
        self.file.write_bytes(self._certificate.public_bytes(serialization.Encoding.PEM))

    def contexts(self, member: int) -> dict[str, ssl.SSLContext]:
        """A context for `TransportOptions`."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, str(member))])
        file = self.directory / f"{member}.pem"
        file.write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.PKCS8,
                serialization.NoEncryption(),
            )
            + self._sign(name, key.public_key(), ca=False).public_bytes(serialization.Encoding.PEM)
        )
        server, client = self.bare(ssl.PROTOCOL_TLS_SERVER), self.bare(ssl.PROTOCOL_TLS_CLIENT)
        server.verify_mode = ssl.CERT_OPTIONAL
        for context in (server, client):
            context.load_cert_chain(file)
        return {"server_tls": server, "client_tls": client}

    def bare(self, protocol: int = ssl.PROTOCOL_TLS_CLIENT) -> ssl.SSLContext:
        """A context that trusts this CA and shows no certificate."""
        context = ssl.SSLContext(protocol)
        if protocol == ssl.PROTOCOL_TLS_CLIENT:
            context.check_hostname = False
        context.load_verify_locations(self.file)
        return context

    def _sign(self, name: x509.Name, key: ec.EllipticCurvePublicKey, *, ca: bool):
        now = datetime.datetime.now(datetime.UTC)
        return (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(self._name)
            .public_key(key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - datetime.timedelta(minutes=5))
            .not_valid_after(now + datetime.timedelta(hours=1))
            .add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
            .sign(self._key, hashes.SHA256())
        )


def named_as_it_says(certificate: PeerCertificate | None, hello: Hello) -> str | None:
    if certificate is None:
        return "a member shows a certificate"
    subject = x509.load_der_x509_certificate(certificate.der).subject
    if subject.rfc4514_string() != f"CN={hello.member_id}":
        return f"the certificate is not that of member {hello.member_id}"
    return None


@pytest.fixture
def ca(tmp_path: Path) -> Ca:
    return Ca(tmp_path / "ca")
