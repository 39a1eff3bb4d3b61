"""Flags with visible effects: kvshim with a flag answers like etcd with it."""

import http.client
import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path

import pytest

from conformance.build import TARGETS, build
from tests.support.datastore import ETCDCTL, Datastore, Kind

PEER_URL = "http://127.0.0.1:2380"
PAGE, OTHER_PAGE = "http://a.example:80", "http://c.example"
SAME_IDS = (f"--initial-advertise-peer-urls={PEER_URL}", f"--initial-cluster=story={PEER_URL}")


@contextmanager
def both_servers(directory: Path, *flags: str) -> Iterator[list[Datastore]]:
    """etcd and kvshim with the same flags."""
    build(TARGETS["etcd"])
    build(TARGETS["etcdctl"])
    with ExitStack() as stack:
        yield [
            stack.enter_context(Datastore(kind, directory / kind.value, [*SAME_IDS, *flags]))
            for kind in (Kind.ETCD, Kind.KVSHIM)
        ]


def response_of(
    store: Datastore, method: str, path: str, **headers: str
) -> tuple[int, dict[str, str]]:
    """The status, and the headers that browsers read."""
    connection = http.client.HTTPConnection(store.target, timeout=10)
    try:
        body = json.dumps({"key": "Zm9v"}) if method == "POST" else None
        connection.request(method, path, body, headers)
        got = connection.getresponse()
        got.read()
        allowed = {
            name: text for name, text in got.getheaders() if "access-control" in name.lower()
        }
        return got.status, {name.lower(): text for name, text in allowed.items()}
    finally:
        connection.close()


@pytest.mark.parametrize("token", ["etcd-cluster", "another"])
def test_initial_cluster_token_determines_the_ids(tmp_path: Path, token: str):
    with both_servers(tmp_path, f"--initial-cluster-token={token}") as stores:
        headers = [store.etcdctl_json("get", "x")["header"] for store in stores]
    etcd, kvshim = [(header["cluster_id"], header["member_id"]) for header in headers]
    assert etcd == kvshim


@pytest.mark.parametrize(
    ("flags", "admitted"),
    [
        ([], ()),
        (["--cors=http://a.example:80"], (PAGE,)),
        (["--cors=http://a.example:80,http://b.example:80"], (PAGE,)),
        (["--cors=*"], (PAGE, OTHER_PAGE)),
    ],
    ids=["default", "one", "two", "all"],
)
def test_cors_headers(tmp_path: Path, flags: list[str], admitted: tuple[str, ...]):
    """docs/differences.md: etcd serves every page, and kvshim only those that `--cors` names."""
    with both_servers(tmp_path, *flags) as stores:
        for method, origin in product(("POST", "OPTIONS"), (PAGE, OTHER_PAGE)):
            etcd, kvshim = (
                response_of(store, method, "/v3/kv/range", Origin=origin) for store in stores
            )
            if origin in admitted:
                assert etcd == kvshim, (method, origin)
            else:
                assert (etcd[0], kvshim) == (200, (403, {})), (method, origin)


@pytest.mark.parametrize("switch", ["true", "false"])
def test_enable_grpc_gateway(tmp_path: Path, switch: str):
    with both_servers(tmp_path, f"--enable-grpc-gateway={switch}", "--cors=*") as stores:
        for path in ("/v3/kv/range", "/v3/nothing", "/version", "/health"):
            method = "POST" if "v3" in path else "GET"
            etcd, kvshim = (response_of(store, method, path) for store in stores)
            assert etcd == kvshim, path


def test_host_whitelist(tmp_path: Path):
    with both_servers(tmp_path, "--host-whitelist=Good.example") as stores:
        for host in ("Good.example", "bad.example", "127.0.0.1"):
            etcd, kvshim = (
                response_of(store, "POST", "/v3/kv/range", Host=host)[0] for store in stores
            )
            assert etcd == kvshim, host


@pytest.mark.parametrize("flag", ["--max-txn-ops=2", "--max-request-bytes=600"])
def test_request_limits(tmp_path: Path, flag: str):
    puts = "\n" + "".join(f"put k{number} v\n" for number in range(3)) + "\n\n"
    with both_servers(tmp_path, flag) as stores:
        said: list[tuple[int, list[str]]] = []
        for store in stores:
            command = [ETCDCTL, f"--endpoints={store.client_url}"]
            for arguments, typed in ((["txn"], puts), (["put", "k", "x" * 700], "")):
                done = subprocess.run(
                    [*command, *arguments],
                    input=typed,
                    capture_output=True,
                    text=True,
                    timeout=20,
                    check=False,
                )
                said.append((done.returncode, done.stderr.splitlines()[-1:]))
        etcd, kvshim = (
            [line[1:] for line in said if line[0] is kind] for kind in (Kind.ETCD, Kind.KVSHIM)
        )
        assert etcd == kvshim
