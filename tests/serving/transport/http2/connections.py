"""Connects to the server with raw frames, or with grpcio."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc

from tests.serving.transport.http2 import peer as p
from tests.serving.transport.http2.peer import Peer, message, raw_frame
from tests.serving.transport.serving import RANGE, SERVICE

UNARY = SERVICE + "Unary"
GREETING = p.PREFACE + raw_frame(p.SETTINGS, 0, 0)


@asynccontextmanager
async def connected(port: int) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port, limit=1 << 20)
    try:
        yield reader, writer
    finally:
        writer.close()


def ask(
    key: bytes,
    path: str = UNARY,
    stream_id: int = 1,
    flags: int = p.END_STREAM,
    limit: int = 0,
    **headers: str,
) -> bytes:
    block = Peer().encoder.encode(p.request_headers(path, **headers))
    body = message(RANGE(key=key, limit=limit).SerializeToString())
    return raw_frame(p.HEADERS, p.END_HEADERS, stream_id, block) + raw_frame(
        p.DATA, flags, stream_id, body
    )


UNLIMITED = [("grpc.max_receive_message_length", -1), ("grpc.use_local_subchannel_pool", 1)]


def channel_to(port: int) -> Any:
    return grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=UNLIMITED)
