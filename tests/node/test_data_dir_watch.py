"""A running node whose data directory is replaced, as by a late mount, or deleted."""

import asyncio
import shutil
import signal
from contextlib import closing
from unittest.mock import AsyncMock, Mock

import pytest

from kvshim.base.component import cancel_and_wait
from kvshim.cluster.upkeep.times_file import TIMES_NAME
from kvshim.logs import LogEvent
from kvshim.node.data_dir_watch import DataDirWatch
from kvshim.store.backend.datadir import DataDir
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.waiting import wait_until


@pytest.mark.long
@pytest.mark.parametrize("is_stopped", [False, True])
def test_node_exits_without_an_orderly_stop_if_other_data_covers_its_directory(
    tmp_path, is_stopped
):
    """The copy has the longer log, whatever the node appends. Under a shorter one it waits."""
    with Datastore(Kind.KVSHIM, tmp_path) as node:
        pass
    shutil.copytree(node.data_dir, tmp_path / "earlier")
    with node, closing(EtcdClient(node.target)) as client:
        for _ in range(20):
            client.put(b"key", b"value")
    node.data_dir.rename(tmp_path / "later")
    (tmp_path / "earlier").rename(node.data_dir)
    with node:
        logged = len(node.log.read_text())
        node.pause()
        node.data_dir.rename(tmp_path / "hidden")
        (tmp_path / "later").rename(node.data_dir)
        if is_stopped:
            node.send_signal(signal.SIGTERM)
        node.resume()

        assert node.wait_exit() == 1
        assert says(node.tail(), wording("data_dir.covered", path=node.data_dir))
        assert LogEvent.STOPPING not in node.log.read_text()[logged:]


@pytest.mark.long
def test_node_keeps_serving_the_last_copy_of_a_missing_directory(tmp_path):
    with Datastore(Kind.KVSHIM, tmp_path) as node, closing(EtcdClient(node.target)) as client:
        # A new node creates this file just after it begins to serve.
        wait_until((node.data_dir / "raft.db-entries").exists, 60, node.tail)
        client.put(b"key", b"value")

        shutil.rmtree(node.data_dir.rename(tmp_path / "deleted"))

        wait_until(lambda: LogEvent.DATA_DIR_MISSING in node.log.read_text(), 60, node.tail)
        assert client.range(b"key").kvs[0].value == b"value"


def test_node_leaves_an_emptied_directory_empty(tmp_path):
    """`kubeadm reset` empties it before it stops the node, and `kubeadm init` needs it empty."""
    with Datastore(Kind.KVSHIM, tmp_path) as node, closing(EtcdClient(node.target)) as client:
        client.put(b"key", b"noted")
        wait_until((node.data_dir / TIMES_NAME).exists, 60, node.tail)
        client.put(b"key", b"not noted yet")
        node.pause()
        for path in node.data_dir.iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        node.send_signal(signal.SIGTERM)
        node.resume()

        node.wait_exit()
        assert list(node.data_dir.iterdir()) == []


@pytest.mark.virtual_time
async def test_node_does_not_take_the_socket_of_another_process_on_its_copy(tmp_path):
    reopen = AsyncMock()
    with closing(DataDir.open(path := tmp_path / "data")) as directory:
        watch = DataDirWatch(directory, Mock(), Mock())
        answering = asyncio.create_task(watch.answer_in_copy(reopen))
        shutil.rmtree(path)
        with closing(DataDir.open(path)) as other:
            other.kv_path.touch()
            await asyncio.sleep(60)
            reopen.assert_not_awaited()
        await asyncio.sleep(60)
        reopen.assert_awaited_once()
        await cancel_and_wait(answering)
    DataDir.open(path).close()


def test_directory_is_not_covered_by_itself_or_after_its_deletion(tmp_path):
    with closing(DataDir.open(path := tmp_path / "data")) as directory:
        assert not directory.is_covered()

        shutil.rmtree(path)
        DataDir.open(path).close()

        assert not directory.is_at_its_path()
        assert not directory.is_covered()


def test_watch_warns_if_only_a_copy_is_left_at_the_path(tmp_path):
    logger, shutdown = Mock(), Mock()
    with closing(DataDir.open(path := tmp_path / "data")) as directory:
        directory.kv_path.touch()
        watch = DataDirWatch(directory, logger, shutdown)
        watch.check()
        logger.warn.assert_not_called()

        # What `mv` to another disk and `ln -s` do.
        shutil.copytree(path, tmp_path / "larger")
        shutil.rmtree(path)
        path.symlink_to(tmp_path / "larger")
        watch.check()

    assert logger.warn.call_args.args == (LogEvent.DATA_DIR_MISSING,)
    shutdown.exit_now.assert_not_called()
