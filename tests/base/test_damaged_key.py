"""A damaged key's name stays text, and can be pasted into a shell."""

import subprocess
from pathlib import Path

import pytest

from kvshim.base.damaged_key import KEY_BYTES_MAX, DamagedKey
from kvshim.base.errors import DamagedRow

FILE = Path("kv-1.db")


def found(key: bytes) -> DamagedKey:
    damaged = DamagedKey()
    damaged.record(FILE, [None, DamagedRow(key, 7)])
    return damaged


@pytest.mark.parametrize("key", [b"/registry/pods/a/b", b"'; run `true` @all http://a\n\x1b\xff0"])
def test_key_is_one_word_that_a_shell_reads_back(key):
    word = found(key).description(FILE).split()[1]
    assert not set(word) & set("`@:;\x1b")
    assert subprocess.check_output(["bash", "-c", f"printf %s {word}"]) == key


def test_long_key_is_truncated():
    assert found(b"Z" * 100_000).description(FILE).count("Z") == KEY_BYTES_MAX


def test_key_is_forgotten_after_a_replacement_or_a_clean_check():
    damaged = found(b"a")
    assert not damaged.description(Path("kv-2.db"))
    damaged.record(FILE, ())
    assert not damaged.description(FILE)
