"""A node ends by SIGTERM with all work done, or on a full disk without losing writes."""

import os
import random
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import ALL, EtcdClient
from tests.support.messages import says, wording
from tests.system.crash.ledger import Ledger
from tests.system.crash.support import ProcessResult, contents
from tests.system.crash.writer import Writer

pytestmark = [pytest.mark.long, pytest.mark.ci]

STOP_SECONDS_MAX = 5.0
DISK_BYTES = 12 << 20


def wait_for_end(store: Datastore, seconds: float) -> ProcessResult:
    """Wait until the process ends by itself."""
    return ProcessResult(store.wait_exit(seconds), store.log.read_text())


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Datastore]:
    with Datastore(Kind.KVSHIM, tmp_path) as store:
        yield store


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.alone
def test_sigterm_under_load_drains_and_ends_in_time(
    store: Datastore, number: signal.Signals
) -> None:
    ledger = Ledger()
    writers = [Writer(f"w{n}", store.target, ledger, random.Random(n)) for n in range(4)]
    watcher = EtcdClient(store.target)
    with watcher.watch_stream() as stream:
        stream.create(ALL, ALL)
        for writer in writers:
            writer.start()
        time.sleep(0.5)
        began = time.monotonic()
        store.send_signal(number)
        ended = wait_for_end(store, 2 * STOP_SECONDS_MAX)
        seconds = time.monotonic() - began
    watcher.close()
    for writer in writers:
        writer.join(10)

    assert ended.code == 0, ended.output
    assert "Traceback" not in ended.output
    assert seconds < STOP_SECONDS_MAX
    assert set(contents(store.directory / "data")) >= {"raft.db", "kv-1.db"}
    logs = [
        name
        for name, content in contents(store.directory / "data").items()
        if "-wal" in name and content
    ]
    assert not logs, "a stopped node leaves whole files"
    store.start()
    client = EtcdClient(store.target)
    ledger.check(client)
    client.close()
    assert ledger.acknowledged


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A file system of a few MiB. Only root can create it."""
    directory = tmp_path / "disk"
    directory.mkdir()
    options = f"size={DISK_BYTES},mode=0700"
    mount = ["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(directory)]
    if os.geteuid() != 0 or subprocess.run(mount, capture_output=True, check=False).returncode:
        pytest.skip("needs root")
    yield directory
    subprocess.run(["umount", "--lazy", str(directory)], check=True)


def put_until_it_ends(target: str) -> dict[bytes, int]:
    """Write until a call fails. Returns the acknowledged keys and their revisions."""
    client = EtcdClient(target)
    acknowledged: dict[bytes, int] = {}
    try:
        while True:
            key = b"key-%06d" % len(acknowledged)
            acknowledged[key] = client.put(key, b"v" * 20_000).header.revision
    except grpc.RpcError:
        return acknowledged
    finally:
        client.close()


def test_full_disk_stops_the_node_without_losing_writes(small_disk: Path) -> None:
    with Datastore(Kind.KVSHIM, small_disk) as store:
        acknowledged = put_until_it_ends(store.target)
        ended = wait_for_end(store, 10)
        ended.assert_refused()
        assert says(
            ended.sentence,
            wording("store.disk_full"),
            wording("raft_log.disk_full"),
            wording("raft_log.no_space"),
            "database or disk is full",
        )

        subprocess.run(
            ["mount", "-o", f"remount,size={8 * DISK_BYTES}", str(small_disk)], check=True
        )
        store.start()
        client = EtcdClient(store.target)
        found = {kv.key: kv.mod_revision for kv in client.range(ALL, ALL).kvs}
        client.close()
        assert len(acknowledged) > 50
        assert {key: found.get(key) for key in acknowledged} == acknowledged
