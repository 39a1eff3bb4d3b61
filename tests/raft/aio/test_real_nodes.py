"""Real nodes: on an untested Python, and with a client that closes its side of TLS."""

import json
import os
import socket
import ssl
from contextlib import ExitStack

import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from raft.aio.tls_session import TlsSession
from tests.support.certs import write_certs
from tests.support.datastore import Datastore, Kind
from tests.system.cluster.joined_nodes import Node, command, join_all, wait_on_nodes

pytestmark = pytest.mark.long

NEWER_PYTHON = """
import asyncio, pathlib
from raft.aio import python_version

python_version.TESTED_PYTHON = False
Loop, run_once = asyncio.BaseEventLoop, asyncio.BaseEventLoop._run_once
run_forever = Loop.run_forever

def with_a_changed_private_method(self):
    pathlib.Path(__file__).with_name("used").touch()
    method = self._run_once
    self._run_once = lambda: method(added=True)
    try:
        run_forever(self)
    finally:
        self._run_once = method

Loop._run_once = lambda self, *, added: run_once(self)
Loop.run_forever = with_a_changed_private_method
"""


def test_cluster_on_an_untested_python_joins_and_fails_over(tmp_path, monkeypatch):
    (site := tmp_path / "site").mkdir()
    (site / "sitecustomize.py").write_text(NEWER_PYTHON)
    monkeypatch.setenv("PYTHONPATH", str(site), prepend=os.pathsep)
    a, b, c = nodes = [Node(tmp_path, name) for name in "abc"]
    put, get = pb.PutRequest(key=b"key", value=bytes(200_000)), pb.RangeRequest(key=b"key")
    with ExitStack() as running:
        for node in nodes:
            running.callback(node.kill)
        a.start()
        wait_on_nodes(lambda: a.voters() == 1, a.tail)
        join_all(a, [b, c])
        wait_on_nodes(lambda: b.voters() == c.voters() == 3, b.tail)
        status = command("status", "--data-dir", str(b.data), "-o", "json")
        assert len(json.loads(status)["members"]) == 3
        a.kill()
        wait_on_nodes(lambda: b.ask("KV/Put", put, pb.PutResponse), b.tail)
        wait_on_nodes(
            lambda: c.ask("KV/Range", get, pb.RangeResponse).kvs[0].value == put.value, c.tail
        )
    assert (site / "used").exists()
    assert not [node.name for node in nodes if "Traceback" in node.log.read_text()]


def test_node_answers_http_requests_that_close_notify_follows(tmp_path):
    files = write_certs(tmp_path / "certs")
    context = ssl.create_default_context(cafile=files.ca_cert)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(files.client_cert, files.client_key)
    with Datastore(Kind.KVSHIM, tmp_path, tls=files) as store:
        for request in (
            b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n",
            b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n",
            b'POST /v3/kv/put HTTP/1.0\r\nContent-Length: 14\r\n\r\n{"key":"a2V5"}',
        ):
            session, received = TlsSession(context, "localhost"), b""
            with socket.create_connection(("127.0.0.1", store.client_port), 30) as sock:
                while not session.shake_hands(received):
                    sock.sendall(session.take_output())
                    received = sock.recv(1 << 16)
                    assert received
                sock.sendall(session.encrypt(request) + session.close_notify())
                with sock.makefile("rb") as rest:
                    assert session.decrypt(rest.read()).startswith(b"HTTP/1.1 200"), request
