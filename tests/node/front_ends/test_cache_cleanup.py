"""What a front end deletes from its data directory at a start, and what it must keep."""

import shutil
from pathlib import Path

import pytest

from kvshim.base.errors import StartupError
from tests.node.front_ends.caches import CLUSTER, close, damage, fill, opened
from tests.support.messages import pattern, wording


def test_cache_deletes_a_snapshot_that_was_never_used(tmp_path: Path) -> None:
    fill(tmp_path)
    shutil.copyfile(tmp_path / "kv-1.db", tmp_path / "kv-2.db")
    cache, data_dir = opened(tmp_path)
    assert cache.store.applied_index == 9
    close(cache, data_dir)
    assert not (tmp_path / "kv-2.db").exists()


def test_damaged_cache_is_kept_if_the_database_is_empty(tmp_path: Path) -> None:
    """It may be all that is left of the cluster."""
    fill(tmp_path)
    damage(tmp_path)
    store = tmp_path / "kv-1.db"
    before = store.read_bytes()
    expected = wording("data_dir.cache_of_another_log", store=store)
    with pytest.raises(StartupError, match=pattern(expected)) as refusal:
        opened(tmp_path, CLUSTER + 1, begun=False)
    assert f"kvshim import {store}" in str(refusal.value)
    assert store.read_bytes() == before
