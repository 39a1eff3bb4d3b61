"""A `member.json` that a release wrote is written back byte for byte."""

import subprocess
import tarfile
from pathlib import Path

import pytest

from kvshim.store.backend.member_file import (
    MEMBER_NAME,
    Began,
    FrontEndNote,
    MemberNote,
    MoveNote,
    read_member,
    write_member,
)
from tests.support.previous_versions import RELEASES, NoHistory, previous_version
from tests.system.released.store_sets import FOLDER

pytestmark = pytest.mark.ci

FRONT_END = {
    "timelines": {"7301": 12},
    "system": "7301",
    "accepted_server": "7301/11",
    "accepted_timeline": "7301/12",
    "accepted_at": 1700,
    "history": "h",
    "lost_revision": 99,
}
FIELDS = {
    "cluster_id": 0xC1,
    "member_id": 0xA1,
    "generation": 12,
    "commit_index": 34,
    "peer_urls": ("https://one:2380",),
    "peers": {0xB2: ("https://two:2380",)},
    "has_ballots": True,
    "running": True,
    "unclean_starts": 11,
    "lost_wal": "raft.db-wal",
    "removed": True,
    "incarnation": 0xD1,
    "founders": {0xB2: 0xD2},
    "overtaken": True,
    "setup": {"name": "zürich"},
    "move": "m",
    "moves_to": "postgres://db",
    "moved": True,
    "certificate_ranks": {0xB2: 17},
    "detected_peer_urls": ("https://10.0.0.1:2380",),
    "forked_members": {0xB2: "advice"},
    "other_cluster_writes": True,
    "unknown": {"zone": [7]},
    **FRONT_END,
}

WRITE_EACH_ORIGIN = f"""
import pathlib, sys
from kvshim.backend.member_file import MemberNote, write_member
known = {{name: value for name, value in {FIELDS!a}.items() if hasattr(MemberNote, name)}}
for began in sys.argv[2:]:
    for name, values in ("empty", {{}}), ("full", known):
        (folder := pathlib.Path(sys.argv[1], name + "-" + began)).mkdir()
        write_member(folder, MemberNote(began=began, **values))
"""


def rewritten(folder: Path) -> MemberNote:
    before, note = (folder / MEMBER_NAME).read_bytes(), read_member(folder)
    write_member(folder, note)
    assert (folder / MEMBER_NAME).read_bytes() == before
    return note


def test_member_files_of_the_released_stores(tmp_path: Path):
    notes = []
    for path in FOLDER.glob("*.tar.gz"):
        with tarfile.open(path) as archive:
            for entry in archive:
                if entry.name.endswith(MEMBER_NAME):
                    (tmp_path / MEMBER_NAME).write_bytes(archive.extractfile(entry).read())
                    notes.append(rewritten(tmp_path))
    assert len(notes) > 20
    assert not any(note.unknown for note in notes)


@pytest.mark.long
@pytest.mark.parametrize("release", ["0.3.0", "0.4.0", "0.5.0"])
def test_member_files_with_every_field_and_origin(release: str, tmp_path: Path):
    try:
        old = previous_version(tmp_path, RELEASES[release])
    except NoHistory as reason:
        pytest.skip(str(reason))
    origins = [*Began, "of a later version"]
    command = [*old.program[:-1], WRITE_EACH_ORIGIN, tmp_path, *origins]
    subprocess.run(command, env=old.environment, check=True)

    for began in origins:
        assert rewritten(tmp_path / f"empty-{began}") == MemberNote(began=Began(began))
        note = rewritten(tmp_path / f"full-{began}")
        assert note.log_move == MoveNote("m", "postgres://db", is_done=True)
        assert note.front_end == FrontEndNote(**FRONT_END if began is Began.CACHE else {})
