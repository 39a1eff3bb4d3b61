"""The disk of the writer's cache is frozen, and the other front ends continue."""

import subprocess
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.store.backend.options import COMMIT_SECONDS
from tests.node.front_ends.conftest import FrontEnd, Start, is_written
from tests.support.verdicts import wait_for_verdict
from tests.support.waiting import wait_until
from tests.system.real_cuts.disk import LoopDisk, why_unavailable

pytestmark = pytest.mark.nightly(part="databases")


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[LoopDisk]:
    """What holds the cache of the first front end."""
    if reason := why_unavailable("ext4"):
        pytest.skip(reason)
    with closing(LoopDisk(tmp_path / "front-1", "ext4")) as made:
        (made.root / "data").mkdir(mode=0o700)
        (tmp_path / "front-1" / "data").symlink_to(made.root / "data")
        yield made


@contextmanager
def frozen(disk: LoopDisk, writer: FrontEnd, thread: str) -> Iterator[None]:
    """The event loop commits a short write after a while. Without one, apply is the first."""
    assert disk.root.is_mount()
    time.sleep(2 * COMMIT_SECONDS)
    if thread == "loop":
        for _ in range(3):  # the first after a checkpoint is committed at once
            writer.client.put(b"short")
    subprocess.run(["fsfreeze", "--freeze", disk.root], check=True)
    try:
        if thread == "loop":
            is_written(writer, b"short", b"in case the freeze came too late")
        time.sleep(2 * COMMIT_SECONDS)
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", disk.root], check=True)


@pytest.mark.parametrize("thread", ["loop", "apply"])
def test_frozen_writer_is_replaced_and_reported(disk: LoopDisk, start: Start, thread: str) -> None:
    writer, other, _ = start(), start(), start()
    sick, client = writer.id, other.client
    assert client.status().leader == sick
    with frozen(disk, writer, thread):
        wait_until(lambda: client.put(b"long", bytes(1 << 20)), 30, ignoring=grpc.RpcError)
        wait_until(lambda: client.status().leader != sick, 30)
        client.put(b"leased", lease=client.grant(2).ID)
        wait_until(lambda: not client.range(b"leased").count, 30)
        (cause,) = wait_for_verdict(other.data_dir, 1, "disk-hangs")
        assert cause.member_id == sick
        assert LogEvent.DISK_HANGS in writer.log.read_text()
        successor = client.status().leader
    wait_for_verdict(writer.data_dir, 2)
    assert writer.client.hash_kv().hash == client.hash_kv().hash
    assert client.status().leader == successor


def test_sole_front_end_continues_after_a_freeze(disk: LoopDisk, start: Start) -> None:
    writer = start()
    with frozen(disk, writer, "loop"):
        is_written(writer, b"long", bytes(1 << 20))
        wait_until(lambda: LogEvent.DISK_HANGS in writer.log.read_text(), 30)
        time.sleep(4)  # its heartbeat has ended
    wait_until(lambda: is_written(writer, b"after", b""))
    wait_for_verdict(writer.data_dir, 0)
