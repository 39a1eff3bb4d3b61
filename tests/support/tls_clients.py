"""TLS clients: many that connect at once and trust any certificate, or one with its own."""

import asyncio
import itertools
import ssl
from pathlib import Path

import grpc


def call_once(target: str, ca: Path, cert: Path, key: Path) -> None:
    """Make one call on a new connection, with a client certificate."""
    credentials = grpc.ssl_channel_credentials(ca.read_bytes(), key.read_bytes(), cert.read_bytes())
    with grpc.secure_channel(target, credentials) as channel:
        channel.unary_unary("/etcdserverpb.Maintenance/Status")(b"", timeout=30)


def shake_hands_in_memory(
    server: ssl.SSLContext,
    client: ssl.SSLContext,
    host: str = "127.0.0.1",
    session: ssl.SSLSession | None = None,
) -> tuple[ssl.SSLObject, ssl.SSLObject]:
    """The server's and the client's end of a connection. Raises `ssl.SSLError`."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    dialled = client.wrap_bio(down, up, server_side=False, server_hostname=host, session=session)
    answered = server.wrap_bio(up, down, server_side=True)
    for _ in range(4):
        for side in (dialled, answered):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
    return answered, dialled


async def shake_hands(port: int) -> None:
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
    writer.close()


async def admitted(port: int, burst: int, clients: int = 6) -> int:
    """Connect many clients at once. Returns how many shake hands: `burst` and one second more."""
    herd = [asyncio.create_task(shake_hands(port)) for _ in range(clients)]
    async with asyncio.timeout(60):
        for admission in itertools.islice(asyncio.as_completed(herd), burst):
            await admission
    done, waiting = await asyncio.wait(herd, timeout=1)
    for task in waiting:
        task.cancel()
    await asyncio.gather(*waiting, return_exceptions=True)
    return len(done)
