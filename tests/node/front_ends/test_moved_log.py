"""A member whose log has moved starts as a front end, with its old flags."""

from dataclasses import replace
from pathlib import Path

import pytest

from kvshim.base.errors import StartupError
from kvshim.config.datastore_url import with_schema
from kvshim.config.errors import ConfigError
from kvshim.config.loading import LoadedConfig, load
from kvshim.config.model import Config
from kvshim.node.front_ends.moved_log import (
    as_front_end,
    follow_moved_log,
    forget_move,
    record_move,
    recorded_move,
)
from kvshim.pki.files import Pki
from kvshim.store.backend.member_file import Began, MemberNote, MoveNote, read_member, write_member
from tests.config.helpers import config_of
from tests.support.messages import pattern, wording

ADDRESS = "postgresql://kvshim@db.example.com/kvshim"


def config(directory: Path, *flags: str) -> Config:
    peers = ["--listen-peer-urls=http://127.0.0.1:9", "--initial-advertise-peer-urls=http://a:9"]
    cluster = "--initial-cluster=a=http://a:9,b=http://b:9"
    loaded = load(["--name=a", f"--data-dir={directory}", *peers, cluster, *flags], {})
    assert isinstance(loaded, LoadedConfig)
    return loaded.config


def test_unfinished_log_move_changes_no_configuration(tmp_path: Path) -> None:
    (tmp_path / "lock").touch()
    given = config(tmp_path)
    record_move(tmp_path, "one", ADDRESS, moved=False)
    assert recorded_move(tmp_path) == MoveNote("one", ADDRESS)
    assert follow_moved_log(given, tmp_path) is given
    forget_move(tmp_path)
    assert recorded_move(tmp_path) is None


@pytest.mark.parametrize("put_aside_before", [(), ("raft.db", "pki")])
def test_moved_log_puts_the_members_old_files_aside(
    tmp_path: Path, put_aside_before: tuple[str, ...]
) -> None:
    """Also after a crash while the files are moved."""
    names = {"raft.db", "raft.db-wal", "kv-3.db", "pki"}
    write_member(tmp_path, MemberNote(7, 8, generation=3))
    record_move(tmp_path, "one", ADDRESS, moved=True)
    (tmp_path / "before-move").mkdir()
    for name in names:
        path = tmp_path / ("before-move" if name in put_aside_before else "") / name
        if name == "pki":
            Pki(path).found(7, 8, [], 0.0)
        else:
            path.touch()
    found = follow_moved_log(config(tmp_path), tmp_path)
    assert {entry.name for entry in (tmp_path / "before-move").iterdir()} == names
    assert {entry.name for entry in tmp_path.iterdir()} == {"before-move", "member.json"}
    note = read_member(tmp_path)
    assert note is not None
    assert note.began is Began.CACHE
    assert found.datastore_endpoint == ADDRESS
    assert [str(url) for url in found.listen_peer_urls] == ["https://127.0.0.1:9"]
    forget_move(tmp_path)  # a finished move cannot be taken back
    assert follow_moved_log(config(tmp_path), tmp_path) == found


def test_front_end_keeps_the_members_detected_address(tmp_path: Path) -> None:
    urls = ("https://127.0.0.1:2380",)
    write_member(tmp_path, MemberNote(7, 8, peer_urls=urls, detected_peer_urls=urls))
    record_move(tmp_path, "one", ADDRESS, moved=True)
    for _start in range(2):
        found = follow_moved_log(config_of([]), tmp_path)
        assert found.peer_urls_given
        assert tuple(map(str, found.listen_peer_urls)) == urls


def test_moved_log_is_not_looked_for_in_the_default_schema(tmp_path: Path) -> None:
    (tmp_path / "lock").touch()
    record_move(tmp_path, "one", with_schema(ADDRESS, "blue"), moved=True)
    found = follow_moved_log(config(tmp_path), tmp_path)
    assert (found.datastore_endpoint, found.datastore_schema) == (ADDRESS, "blue")
    assert follow_moved_log(found, tmp_path) is found
    with pytest.raises(
        StartupError, match=pattern(wording("datastore_url.schema_left_out", schema="blue"))
    ):
        follow_moved_log(replace(found, datastore_schema="kvshim"), tmp_path)


def test_log_move_is_refused_with_flags_that_a_front_end_refuses(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="--backup-to"):
        as_front_end(config(tmp_path / "data", f"--backup-to={tmp_path}"), ADDRESS)
