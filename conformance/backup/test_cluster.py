"""A node sends backups to an object store, through an outage, and another node is restored."""

import asyncio
import json
import subprocess
import time
import uuid
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

import pytest

from conformance.backup.relay import ConnectionFault, http_answer, relay_to
from conformance.backup.stores import KINDS, NIGHTLY, ObjectServer
from kvshim.backup.destination.opening import open_destination
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.ports import free_ports
from tests.support.program import KVSHIM
from tests.support.waiting import async_wait_until, wait_until

pytestmark = pytest.mark.timeout(1200)

SECONDS_MAX = 90.0


@pytest.fixture(autouse=True)
def allow_plain_backups(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KVSHIM_BACKUP_UNENCRYPTED", "true")


class Restored(Datastore):
    """A node that is started with the line that `kvshim restore` prints."""

    def command(self) -> list[str]:
        return [
            str(KVSHIM),
            f"--data-dir={self.directory / 'data'}",
            "--initial-cluster-state=existing",
            f"--listen-client-urls={self.client_url}",
            f"--advertise-client-urls={self.client_url}",
            f"--listen-metrics-urls={self.metrics_url}",
        ]


def kvshim(*arguments: str) -> str:
    """Run a command. Returns its output, whatever the exit code is."""
    done = subprocess.run(
        [str(KVSHIM), *arguments], capture_output=True, text=True, timeout=120, check=False
    )
    assert "Traceback" not in done.stderr, done.stderr
    return done.stdout + done.stderr


def wait_for_status(holds: Callable[[str], object], data_dir: str) -> None:
    status = partial(kvshim, "status", data_dir)
    wait_until(lambda: holds(status()), SECONDS_MAX, status, every=0.5)


def newest_sent_time(data_dir: str) -> float:
    """The latest restore point, as a Unix time."""
    reports = json.loads(kvshim("status", data_dir, "-o", "json"))["backups"]
    return max(each["sent_ms"] for each in reports) / 1000


def put(node: Datastore, *keys: str) -> None:
    client = EtcdClient(node.target)
    for key in keys:
        client.put(key.encode(), b"value of " + key.encode())
    client.close()


def keys(node: Datastore) -> list[str]:
    client = EtcdClient(node.target)
    found = [each.key.decode() for each in client.list_prefix(b"k").kvs]
    client.close()
    return found


@pytest.mark.parametrize(
    "kind", [pytest.param(name, marks=[] if name == "gofakes3" else [NIGHTLY]) for name in KINDS]
)
async def test_cluster_is_restored_from_an_object_store(
    kind: str,
    server: Callable[[str], ObjectServer],
    set_variables: Callable[[Mapping[str, str]], None],
    tmp_path: Path,
):
    store = server(kind)
    url = f"{store.url}/{uuid.uuid4()}"
    node = Datastore(Kind.KVSHIM, tmp_path / "node", (f"--backup-to={url}",))
    data_dir = f"--data-dir={tmp_path / 'node' / 'data'}"
    async with relay_to(store.port) as relay:
        set_variables(store.variables(relay.port))
        await asyncio.to_thread(node.start)
        try:
            await asyncio.to_thread(put, node, "k1", "k2")
            await asyncio.to_thread(
                wait_for_status,
                lambda said: says(said, wording("status.backup_verified")),
                data_dir,
            )

            relay.set_fault(
                ConnectionFault(answer=http_answer("503 Service Unavailable", "SlowDown"))
            )
            await asyncio.to_thread(put, node, "k3")
            words = wording("object_store.overloaded") + " (503 SlowDown)"
            await asyncio.to_thread(wait_for_status, lambda said: says(said, words), data_dir)

            relay.set_fault(ConnectionFault())
            await asyncio.to_thread(put, node, "k4")
            written = time.time() + 1
            await asyncio.to_thread(
                wait_until, lambda: newest_sent_time(data_dir) > written, SECONDS_MAX, every=0.5
            )
        finally:
            await asyncio.to_thread(node.stop)

        [port] = free_ports(1)
        back = Restored(Kind.KVSHIM, tmp_path / "back")
        restored = ("--data-dir", str(tmp_path / "back" / "data"), "--address", f"127.0.0.1:{port}")
        said = await asyncio.to_thread(kvshim, "restore", "--from", url, *restored)
        assert says(said, wording("restore.nothing_missing")), said
        await asyncio.to_thread(back.start)
        try:
            assert await asyncio.to_thread(keys, back) == ["k1", "k2", "k3", "k4"]
        finally:
            await asyncio.to_thread(back.stop)


def succeeds(*arguments: str) -> None:
    done = subprocess.run(
        [str(KVSHIM), *arguments], capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


@NIGHTLY
@pytest.mark.parametrize("kind", KINDS)
async def test_retention_deletes_in_an_object_store_and_the_rest_restores(
    kind: str,
    server: Callable[[str], ObjectServer],
    set_variables: Callable[[Mapping[str, str]], None],
    tmp_path: Path,
):
    store = server(kind)
    set_variables(store.variables())
    url = f"{store.url}/{uuid.uuid4()}"
    place = await open_destination(url)
    flags = (f"--backup-to={url}", "--backup-keep=1s", "--backup-keep-daily=0")
    node = Datastore(Kind.KVSHIM, tmp_path / "node", flags)
    written: list[str] = []

    async def back_up() -> set[str]:
        """Write a key and make a full backup. Returns the names of all full backups."""
        written.append(f"k{len(written):03}")
        await asyncio.to_thread(put, node, written[-1])
        await asyncio.to_thread(succeeds, "backup", "now", f"--data-dir={node.directory / 'data'}")
        return {file.name for file in await place.files("") if ".db.zst" in file.name}

    async def has_deleted(names: set[str]) -> bool:
        return not names & await back_up()

    await asyncio.to_thread(node.start)
    try:
        first = await back_up()
        assert first
        await async_wait_until(lambda: has_deleted(first), SECONDS_MAX)
    finally:
        await asyncio.to_thread(node.stop)

    await asyncio.to_thread(succeeds, "backup", "verify", "--all", url)
    [port] = free_ports(1)
    back = Restored(Kind.KVSHIM, tmp_path / "back")
    restored = (f"--data-dir={back.directory / 'data'}", f"--address=127.0.0.1:{port}")
    await asyncio.to_thread(succeeds, "restore", "--from", url, *restored)
    await asyncio.to_thread(back.start)
    try:
        assert await asyncio.to_thread(keys, back) == written
    finally:
        await asyncio.to_thread(back.stop)
