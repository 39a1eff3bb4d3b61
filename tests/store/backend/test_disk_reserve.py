"""The disk reserve on a system without `posix_fallocate`, such as macOS."""

import os

from kvshim.store.backend.disk_reserve import RESERVE_BYTES, RESERVE_NAME, create_if_missing


def test_reserve_is_created_without_fallocate(tmp_path, monkeypatch):
    monkeypatch.delattr(os, "posix_fallocate", raising=False)
    assert create_if_missing(tmp_path)
    assert (tmp_path / RESERVE_NAME).stat().st_size == RESERVE_BYTES
