"""Other programs' files in a data directory, many with names that resemble kvshim's."""

import os
from pathlib import Path

NAMES = (
    ".gitkeep",
    ".snapshot/hourly.0/raft.db",
    "backup-copy.tmp.mine",
    "backups/etcd-snapshot.db",
    "backups/recover-notes.unfinished/plan",
    "config",
    "joined.json.bak",
    "kv-01.db",
    "kv-1.db.bak",
    "kv-import.sh",
    "kv-import.db.orig",
    "kv-notes/today",
    "lockfile",
    "member.json.orig",
    "name",
    "new_member_envs",
    "notes.tmp",
    "pki-old/ca.key",
    "raft.db.bak",
    "snapshot-2026.part",
    "snapshot-mail.received",
    "snapshot-to-nas.tmp",
)


class ForeignFiles:
    """Plants the files, and remembers all that must not change about them."""

    def __init__(self, directory: Path, *more: str) -> None:
        self._directory = directory
        self._names = {*NAMES, *more}
        for name in self._names:
            path = directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(f"{name} of another program\n")
        self.top_names = sorted({name.partition("/")[0] for name in NAMES})
        self._before = self._state()

    def assert_untouched(self) -> None:
        assert self._state() == self._before

    def _state(self) -> dict[str, object]:
        found: dict[str, object] = {}
        for name in self._names:
            path = self._directory / name
            if path.exists():
                meta = path.stat()
                found[name] = (path.read_bytes(), meta.st_uid, meta.st_mode, meta.st_mtime_ns)
        for name in self.top_names:
            if os.path.isdir(folder := self._directory / name):
                found[name] = folder.stat().st_uid
        return found
