"""Clients that one member forwards to another, which serves them. Event loop.

A member without data cannot answer its clients. It opens a connection to a member that has data,
sends the client's address and certificate, and then forwards bytes: the other side serves the
client as if it had connected there. Each client has a connection of its own, so that a slow one
holds up no other. Both sides must be known as members by mutual TLS, since the serving member
trusts the forwarding one about who the client is.
"""

import asyncio
from dataclasses import dataclass
from typing import Final, Protocol

from raft.pb import peer_pb2 as pb
from raft.transport.connection import FrameConnection
from raft.transport.frames import FrameKind, frame, parsed
from raft.transport.handshake import HandshakeRefused

OFFER_BYTES_MAX: Final = 64 << 10


@dataclass(frozen=True, slots=True)
class ForwardedClient:
    """The client's identity, as seen by the member that it connected to."""

    host: str
    port: int
    encrypted: bool = False
    certificate: bytes = b""
    """X.509 in DER, which that member has verified; empty if the client showed none."""


class ForwardedClientServer(Protocol):
    """The server of forwarded clients."""

    def refusal(self) -> str | None:
        """Why no client can be served at the moment, as a message; None if clients can be."""

    def take(self, client: ForwardedClient, transport: asyncio.Transport) -> None:
        """Serve a client. The callee owns the transport from here on, with its limits and its end.

        Nothing may be written before the client's first bytes have come.
        """


async def offer_client(connection: FrameConnection, client: ForwardedClient) -> asyncio.Transport:
    """Offer a client to the member that was dialled. Returns the transport for the client's bytes.

    Raises `HandshakeRefused`, `ConnectionEnded`, `ProtocolError`.
    """
    offer = pb.ClientOffer(
        host=client.host,
        port=client.port,
        encrypted=client.encrypted,
        certificate=client.certificate,
    )
    connection.write(frame(FrameKind.CLIENT_OFFER, offer.SerializeToString()))
    answer = parsed(pb.ClientAnswer, *await connection.receive(), FrameKind.CLIENT_ANSWER)
    if answer.refusal:
        raise HandshakeRefused(answer.refusal)
    return connection.detach()


class ClientOfferHandler:
    """Answers the offers of other members."""

    def __init__(self) -> None:
        self.server: ForwardedClientServer | None = None

    async def take(self, connection: FrameConnection, seconds: float) -> None:
        """Serve the client that is offered on this connection, or send a refusal."""
        connection.limit_body(OFFER_BYTES_MAX)
        async with asyncio.timeout(seconds):
            offer = parsed(pb.ClientOffer, *await connection.receive(), FrameKind.CLIENT_OFFER)
        server = self.server
        if connection.certificate is None:
            reason: str | None = "forwarding clients requires mutual TLS"
        else:
            reason = (
                server.refusal()
                if server is not None
                else "this member does not accept forwarded clients"
            )
        answer = pb.ClientAnswer(refusal=reason or "")
        connection.write(frame(FrameKind.CLIENT_ANSWER, answer.SerializeToString()))
        if reason is None and server is not None:
            client = ForwardedClient(offer.host, offer.port, offer.encrypted, offer.certificate)
            server.take(client, connection.detach())
