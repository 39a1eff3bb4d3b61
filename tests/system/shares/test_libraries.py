"""Files that libpq and obstore read themselves, some of them with the interpreter's lock."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from kvshim.pb.etcd import rpc_pb2
from raft.hung_work import HANGING_MAX
from tests.support.hung_share import needs_share
from tests.support.ports import free_ports
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import Node, wait_on_nodes

pytestmark = [pytest.mark.nightly(part="clusters"), needs_share]

PROLOGUE = """
import os, sys, threading
from kvshim.backup.destination.object_clients import LIMITS, Clients
from pglog.session import ConnectionLost, PostgresSession
os.environ.update(each.split("=", 1) for each in sys.argv[1:])
"""
CONNECT = """
for _ in range(10):
    try:
        PostgresSession({}, "kvshim", 2)
    except ConnectionLost as error:
        assert "not responding" in str(error), error
print(threading.active_count() - 1)
"""
CREATE_CLIENT = """
thread = threading.Thread(target=Clients, args=(os.environ["URL"], LIMITS), daemon=True)
thread.start()
thread.join(2)
print(thread.is_alive())
"""


def output_of(script, *variables):
    command = [sys.executable, "-c", PROLOGUE + script, *variables]
    return subprocess.check_output(command, env={}, text=True, timeout=30).strip()


@pytest.mark.parametrize(
    "variables", ["PGPASSFILE={}", "HOME={}", "PGSERVICE=a PGSERVICEFILE={}", "PGSSLROOTCERT={}"]
)
def test_connections_fail_while_a_file_of_libpq_hangs(share, variables):
    share.hang()
    address = "PGHOST=127.0.0.1", f"PGPORT={free_ports(1)[0]}"
    hung_threads = output_of(CONNECT, *address, *variables.format(share.path / "file").split())
    assert int(hung_threads) == HANGING_MAX


@pytest.mark.parametrize(
    ("scheme", "variable"),
    [
        ("s3", "SSL_CERT_FILE"),
        ("s3", "SSL_CERT_DIR"),
        ("gs", "GOOGLE_APPLICATION_CREDENTIALS"),
        ("gs", "HOME"),
    ],
)
def test_other_threads_run_while_a_new_client_waits_for_a_file(share, scheme, variable):
    """Creating a client sends nothing."""
    share.hang()
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    store = f"URL={scheme}://bucket", f"AWS_ENDPOINT_URL={url}", f"GOOGLE_BASE_URL={url}"
    keys = "AWS_ACCESS_KEY_ID=dummy", "AWS_SECRET_ACCESS_KEY=dummy"
    assert output_of(CREATE_CLIENT, *store, *keys, f"{variable}={share.path / 'file'}") == "True"


def test_node_serves_and_stops_while_its_token_file_hangs(tmp_path, share, monkeypatch):
    (share.server / "token").write_text("dummy")
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name in ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_STS", "AWS_METADATA_ENDPOINT"):
        monkeypatch.setenv(name, f"https://127.0.0.1:{free_ports(1)[0]}")
    monkeypatch.setenv("AWS_ROLE_ARN", "dummy")
    monkeypatch.setenv("KVSHIM_BACKUP_UNENCRYPTED", "true")
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(share.path / "token"))
    node = Node(tmp_path, "one", "--backup-to=s3://bucket")

    def put():
        return node.ask("KV/Put", rpc_pb2.PutRequest(key=b"key"), rpc_pb2.PutResponse)

    def reads_token():
        waits = [file.read_text() for file in Path(f"/proc/{node.pid}/task").glob("*/wchan")]
        return any("fuse" in wait or wait == "request_wait_answer" for wait in waits)

    node.start()
    try:
        wait_on_nodes(put, node.tail)
        share.hang()
        wait_until(reads_token, 60, node.tail, ignoring=OSError)
        put()
        node.stop_cleanly(30)
    finally:
        share.resume()
        node.kill()
