"""The commands on real nodes: running, killed, and stopped."""

import json
import os
import subprocess
from contextlib import closing

import pytest

from tests.inspection.support import SECONDS_MAX, files_in, pod
from tests.support.databases import NO_POSTGRES
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.postgres import find_programs
from tests.support.program import KVSHIM

pytestmark = [pytest.mark.long, pytest.mark.timeout(2 * SECONDS_MAX)]

KEY = b"/registry/pods/shop/a"
NEEDS_POSTGRES = pytest.mark.skipif(find_programs() is None, reason=NO_POSTGRES)


@pytest.mark.parametrize("kind", [Kind.KVSHIM, pytest.param(Kind.FRONT_END, marks=NEEDS_POSTGRES)])
def test_a_running_node_shows_a_write_as_soon_as_it_is_acknowledged(tmp_path, kvshim, kind):
    with Datastore(kind, tmp_path) as node, closing(EtcdClient(node.target)) as client:
        show = ["show", "pods/shop/a", "-o", "json", "--data-dir", node.data_dir]
        for number in range(3):
            client.put(KEY, pod("shop", "a", "earlier"))
            client.put(KEY, pod("shop", "a", f"node-{number}"))
            assert kvshim(*show).json["spec"]["nodeName"] == f"node-{number}"

        done = subprocess.run([KVSHIM, *show], capture_output=True, check=True, timeout=SECONDS_MAX)
        assert json.loads(done.stdout)["spec"]["nodeName"] == "node-2"

        client.compact(3)
        remarks = kvshim(*show).err
        assert says(remarks, wording("inspect.no_backups"))
        assert ("--backup-to" in remarks) == (kind is Kind.KVSHIM)


def test_a_killed_or_stopped_node_is_read_unchanged_and_starts_again(tmp_path, kvshim):
    with Datastore(Kind.KVSHIM, tmp_path) as node:
        show = ["show", "pods/shop/a", "--data-dir", node.data_dir]
        with closing(EtcdClient(node.target)) as client:
            client.put(KEY, pod("shop", "a", "node-1"))
        assert "node-1" in kvshim(*show).out

        node.kill()
        before = files_in(node.data_dir)
        done = kvshim(*show)
        assert "node-1" in done.out
        assert says(done.err, wording("inspect.crashed"))
        assert files_in(node.data_dir) == before

        wal, away = node.data_dir / "kv-1.db-wal", tmp_path / "wal"
        os.rename(wal, away)
        assert says(kvshim("du", "--data-dir", node.data_dir).err, wording("inspect.wal_missing"))
        assert not wal.exists()
        os.rename(away, wal)

        node.start()
        node.stop()
        done = kvshim(*show)
        assert "node-1" in done.out
        assert kvshim("du", "--data-dir", node.data_dir, "-o", "json").json["kept"]["notes"] == []
