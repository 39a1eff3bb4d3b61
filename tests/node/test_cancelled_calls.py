"""Calls that the client cancels before their task has taken a step leave nothing in the log."""

import socket
from contextlib import closing
from pathlib import Path

import pytest
from hpack import Encoder

from tests.serving.transport.http2.peer import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PING,
    PREFACE,
    RST_STREAM,
    SETTINGS,
    message,
    raw_frame,
    request_headers,
)
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient

METHODS = ("Cluster/MemberList", "Lease/LeaseLeases", "KV/Txn", "Auth/AuthStatus")
CANCEL = (8).to_bytes(4)
LAST = b"the last"


def cancelled_calls() -> bytes:
    encoder, frames = Encoder(), [PREFACE, raw_frame(SETTINGS, 0, 0)]
    for number, method in enumerate(METHODS):
        stream, headers = 2 * number + 1, request_headers(f"/etcdserverpb.{method}")
        frames.append(raw_frame(HEADERS, END_HEADERS, stream, encoder.encode(headers)))
        frames.append(raw_frame(DATA, END_STREAM, stream, message(b"")))
        frames.append(raw_frame(RST_STREAM, 0, stream, CANCEL))
    return b"".join((*frames, raw_frame(PING, 0, 0, LAST)))


@pytest.mark.long
def test_log_has_only_json_after_calls_that_were_cancelled_at_once(tmp_path: Path):
    with Datastore(Kind.KVSHIM, tmp_path) as node:
        with socket.create_connection(("127.0.0.1", node.client_port), timeout=30) as connection:
            connection.sendall(cancelled_calls())
            heard = b""
            while LAST not in heard:
                more = connection.recv(4096)
                assert more, "the server has closed the connection"
                heard += more
        with closing(EtcdClient(node.target)) as client:
            assert len(client.members().members) == 1
    assert [line for line in node.log.read_text().splitlines() if line[0] != "{"] == []
