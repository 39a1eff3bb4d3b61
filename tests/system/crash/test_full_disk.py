"""A sole node on a disk that fills up refuses writes in time, and accepts them again with space."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.store.backend.disk_reserve import RESERVE_NAME, disk_usage
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.waiting import wait_until
from tests.system.cluster.small_disk import has_reserve

DISK_BYTES = 700 << 20
LEFT_BYTES = 50 << 20
VALUE = b"v" * (1 << 20)


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Datastore]:
    """A node whose data has its own file system. Only root can create it."""
    data = tmp_path / "data"
    data.mkdir(0o700)
    mount = ["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=0700", "tmpfs", str(data)]
    if subprocess.run(mount, capture_output=True, check=False).returncode != 0:
        pytest.skip("needs root")
    try:
        with Datastore(Kind.KVSHIM, tmp_path) as store:
            yield store
    finally:
        subprocess.run(["umount", "--lazy", str(data)], check=True)


def refusal(client: EtcdClient, number: int, value: bytes = VALUE) -> str:
    try:
        client.put(b"key-%d" % number, value)
    except grpc.RpcError as error:
        return str(error.details())
    return ""


def fill_disk(file: Path, size: int) -> None:
    """Make a file of this size, which takes the space."""
    with file.open("ab") as opened:
        os.posix_fallocate(opened.fileno(), 0, size)


@pytest.mark.long
def test_full_disk_refuses_writes_until_there_is_space(store: Datastore) -> None:
    data = store.directory / "data"
    wait_until(lambda: has_reserve(data))
    client = EtcdClient(store.target)
    assert not refusal(client, 1)
    assert not refusal(client, 2)
    somebodys = data / "somebody's"
    fill_disk(somebodys, disk_usage(data).free - LEFT_BYTES)
    wait_until(lambda: refusal(client, 3, b"short").endswith("database space exceeded"))
    assert LogEvent.DISK_NEARLY_FULL in store.log.read_text()
    assert client.delete(b"key-2").deleted == 1
    client.close()
    store.stop()

    fill_disk(somebodys, somebodys.stat().st_size + disk_usage(data).free)
    store.start()
    client = EtcdClient(store.target)
    assert not (data / RESERVE_NAME).exists()
    assert client.range(b"key-1").kvs[0].value == VALUE
    assert refusal(client, 1)
    somebodys.unlink()
    wait_until(lambda: not refusal(client, 1), 30)
    client.close()
