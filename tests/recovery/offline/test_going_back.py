"""No revision repeats in any sequence of the ways of going back: real stores, simulated clock."""

import hashlib
import random
import shutil
import time
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.backup.layout.predecessors import predecessors_of, restored_from
from kvshim.cli.data import restore
from kvshim.node.front_ends.postgres_log import lost_history_command
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.apply.members import store_cluster
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from tests.node.startup.starting import import_store, recover_member
from tests.store.exchange.support import change, export, open_store

NOW = 1_800_000_000.0


def restore_snapshot(source: Path, target: Path) -> Path:
    snapshot = target / "snapshot.db"
    with closing(open_store(source)) as store:
        export(store, snapshot)
    content = snapshot.read_bytes()
    snapshot.write_bytes(content + hashlib.sha256(content).digest())
    assert restore.run([f"--from={snapshot}", f"--data-dir={target}/data"]) == 0
    return target / "data" / "kv-1.db"


def lose_database(source: Path, target: Path) -> Path:
    path = Path(shutil.copy(source, target / "kv-1.db"))
    with closing(open_store(path)) as store:
        apply_lost_history(store)
    return path


def apply_lost_history(store: Store) -> None:
    request = Command.FromString(lost_history_command(store)).history_lost
    with store.write() as batch:
        batch.skip(request.revisions)


WAYS = (restore_snapshot, import_store, recover_member, lose_database)


def test_no_revision_repeats_in_any_sequence_of_going_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    rng, now = random.Random(seed), NOW
    monkeypatch.setattr(time, "time", lambda: now)
    sources = [tmp_path / "kv-1.db"]
    with closing(open_store(sources[0])) as store:
        highest = change(store, (b"key", b"first"))
    for step, way in enumerate(rng.sample(WAYS * 3, len(WAYS) * 3)):
        target = tmp_path / str(step)
        target.mkdir()
        path = way(rng.choice(sources[:1] + sources[-2:]), target)
        with closing(open_store(path)) as store:
            assert store.compact_revision == store.revision > highest, way.__name__
            highest = change(store, (b"key", b"%d" % step))
        saved = tmp_path / f"saved-{step}"
        saved.mkdir()
        sources.append(Path(shutil.copy(path, saved)))
        seconds = rng.choice([0.125, 60, 30 * 86_400])
        highest += int(seconds * 480)  # writes that no source has
        now += seconds


def test_snapshot_restored_twice_repeats_no_revision(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also the snapshot of a cluster that was itself restored a moment ago."""
    now = NOW
    monkeypatch.setattr(time, "time", lambda: now)
    first = tmp_path / "kv-1.db"
    with closing(open_store(first)) as store:
        highest = change(store, (b"key", b"first"))
    for name, source in enumerate([first, first, *[tmp_path / "1" / "data" / "kv-1.db"] * 2]):
        (tmp_path / str(name)).mkdir()
        with closing(open_store(restore_snapshot(source, tmp_path / str(name)))) as store:
            revisions = [change(store, (b"key", b"%d" % number)) for number in range(20)]
        assert revisions[0] > highest
        highest = revisions[-1]
        now += 0.125


def test_front_end_starts_above_the_cache_that_it_had_to_replace(tmp_path: Path) -> None:
    open_store(tmp_path / "kv-2.db").close()
    with closing(open_store(tmp_path / "kv-1.db")) as store:
        with store.write() as batch:
            batch.skip(450_000_000_000)
        seen = store.lost_revision = store.revision
        store.replace(Backend.open(tmp_path / "kv-2.db"))
        apply_lost_history(store)
        assert store.revision > seen


@pytest.mark.parametrize("go_back", [import_store, recover_member])
def test_going_back_records_the_predecessor_for_the_backups(tmp_path: Path, go_back) -> None:
    source = tmp_path / "kv-1.db"
    with closing(open_store(source)) as store:
        change(store, (b"a", b"1"))
        with store.write() as batch:
            store_cluster(batch, 0xC1)
    before_ms = int(time.time() * 1000)
    with closing(open_store(go_back(source, tmp_path / "new"))) as store, store.read() as view:
        (predecessor,) = predecessors_of(view)
        assert (predecessor.cluster_id, restored_from(view)) == (0xC1, 0xC1)
        assert before_ms <= predecessor.last.time_ms <= time.time() * 1000
