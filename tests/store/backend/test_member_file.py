"""The member file is written completely or not at all, and keeps other versions' fields."""

import json
import stat
from dataclasses import replace
from pathlib import Path

import pytest

from kvshim.base.errors import StartupError
from kvshim.store.backend.member_file import (
    MEMBER_NAME,
    Began,
    MemberNote,
    change_member,
    read_member,
    write_member,
)
from tests.support.findings import as_shown
from tests.support.messages import pattern, wording

NOTE = MemberNote(
    cluster_id=0xFEDC_BA98_7654_3210,
    member_id=0x8E9E_05C5_2164_694D,
    generation=2,
    began=Began.JOINED,
    peer_urls=("https://10.0.0.2:2380",),
    running=True,
    incarnation=0xA1,
    founders={0x8E9E_05C5_2164_694D: 0xA1, 7: 8},
)


def test_member_file_round_trip(tmp_path: Path):
    assert read_member(tmp_path) is None
    write_member(tmp_path, NOTE)
    assert read_member(tmp_path) == NOTE
    assert [file.name for file in tmp_path.iterdir()] == [MEMBER_NAME]
    assert stat.S_IMODE((tmp_path / MEMBER_NAME).stat().st_mode) == 0o600


def test_member_file_keeps_unknown_fields(tmp_path: Path):
    (tmp_path / MEMBER_NAME).write_text('{"zone": {"rack": 7}, "removed": true}')
    note = read_member(tmp_path)
    assert note is not None
    assert note == MemberNote(removed=True, unknown={"zone": {"rack": 7}})
    change_member(tmp_path, lambda present: replace(present, member_id=0xAB))
    kept = json.loads((tmp_path / MEMBER_NAME).read_text())
    assert (kept["zone"], kept["removed"], kept["member_id"]) == ({"rack": 7}, True, "ab")


def test_member_file_change_without_file_starts_empty(tmp_path: Path):
    (tmp_path / "lock").touch()
    changed = change_member(tmp_path, lambda present: replace(present, running=True))
    assert changed == MemberNote(running=True) == read_member(tmp_path)


def test_member_file_is_not_created_in_an_emptied_directory(tmp_path: Path):
    change_member(tmp_path, lambda present: replace(present, running=True))
    assert list(tmp_path.iterdir()) == []


def test_member_file_is_not_rewritten_without_change(tmp_path: Path):
    write_member(tmp_path, NOTE)
    before = (tmp_path / MEMBER_NAME).stat().st_ino
    assert change_member(tmp_path, lambda present: present) == NOTE
    assert (tmp_path / MEMBER_NAME).stat().st_ino == before


@pytest.mark.parametrize("text", ["", "{", "[]", "7", '{"member_id": "no id"}', '{"peer_urls": 3}'])
def test_damaged_member_file_is_refused_with_remedy(tmp_path: Path, text: str):
    (tmp_path / "raft.db").write_text("a log")
    (tmp_path / MEMBER_NAME).write_text(text)
    with pytest.raises(
        StartupError, match=pattern(wording("data_dir.member_file_damaged", path="member.json"))
    ):
        read_member(tmp_path)


def test_empty_member_file_beside_an_empty_log_advises_a_replacement(tmp_path: Path):
    for name in ("raft.db", MEMBER_NAME):
        (tmp_path / name).touch()
    with pytest.raises(StartupError, match=r"add-node --replace.*restore .*--replace"), as_shown():
        read_member(tmp_path)
