"""Import from a running etcd or kine: the watch for writers, and the second read."""

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from conformance.snapshots.content import create, delete, update
from conformance.snapshots.files import client
from kvshim.machine.kubernetes.sources import StoreEndpoint, StoreFiles
from kvshim.store.exchange import load
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.importing import ACCEPT, try_import
from tests.support.messages import says, wording
from tests.support.waiting import wait_until


class LiveSource(NamedTuple):
    argument: str
    etcd: EtcdClient


@pytest.fixture(scope="module", params=["etcd", "kine", "kine file"])
def source(request, tmp_path_factory) -> Iterator[LiveSource]:
    kind, _, file = request.param.partition(" ")
    with Datastore(Kind(kind), tmp_path_factory.mktemp("live")) as store, client(store) as etcd:
        link = store.directory / "state.db"  # without a WAL next to it
        link.symlink_to(store.data_dir / "kine.db")
        yield LiveSource(str(link) if file else f"--from-endpoint={store.client_url}", etcd)


@pytest.fixture
def key(request) -> bytes:
    return f"/registry/tests/{request.node.name}".encode()


def test_size_is_known_before_an_import(source, key):
    url = source.argument.removeprefix("--from-endpoint=")
    location = StoreFiles(Path(url)) if url == source.argument else StoreEndpoint(url)
    create(source.etcd, key, bytes(500_000))
    wait_until(lambda: 500_000 <= location.size_bytes() < 5_000_000)


def test_import_watches_an_idle_source_for_12_seconds(source, key, tmp_path):
    create(source.etcd, key, b"1")
    for seconds, flags in ((12, []), (12, ["--strict"]), (1, [ACCEPT])):
        done = try_import(tmp_path / f"new{''.join(flags)}", source.argument, *flags)
        assert (done.stderr, done.watched_seconds, done.keys[key]) == ("", seconds, b"1")
        assert says(done.stdout, wording("import.second_read_matches"))


@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize("write", ["leased", "unchanged value", "deletion"])
def test_import_reports_a_writer(source, key, write, strict, tmp_path):
    etcd = source.etcd
    create(etcd, key, b"1")
    writes = {
        "leased": lambda: create(etcd, key + b"-new", b"", etcd.grant(3600).ID),
        "unchanged value": lambda: update(etcd, key, b"1"),
        "deletion": lambda: delete(etcd, key),
    }
    flags = [] if strict else [ACCEPT]
    done = try_import(tmp_path / "new", source.argument, *flags, meanwhile=writes[write])
    assert says(done.stderr, wording("import.source_changed"))
    assert (done.keys is None) is strict


def test_import_takes_a_vanished_key_with_a_lease_for_expired(source, key, tmp_path):
    etcd = source.etcd
    create(etcd, key, b"event", etcd.grant(3600).ID)
    done = try_import(tmp_path / "new", source.argument, meanwhile=lambda: delete(etcd, key))
    assert (done.stderr, done.keys[key]) == ("", b"event")


def test_import_fails_if_a_key_does_not_reach_the_store(source, key, tmp_path, monkeypatch):
    create(source.etcd, key, b"1")
    batches = load.batches

    def lose_key(items, size_of):
        return batches((item for item in items if key not in item[0] + item[1]), size_of)

    monkeypatch.setattr(load, "batches", lose_key)
    done = try_import(tmp_path / "new", source.argument)
    assert done.keys is None
    assert says(done.stderr, wording("import.second_read_differs", what=f"…{key.decode()}"))
