"""A `state.db` with kine's schema, and the damage that a power cut or a careless copy leaves."""

import random
import sqlite3
from contextlib import closing
from pathlib import Path

import apsw

PAGE_BYTES = 4096
NAME_INDEXES = ("kine_name_index", "kine_name_id_index", "kine_name_prev_revision_uindex")
_SCHEMA = """PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF; PRAGMA secure_delete = OFF;
    CREATE TABLE kine (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT, created INTEGER,
        deleted INTEGER, create_revision INTEGER, prev_revision INTEGER, lease INTEGER, value BLOB,
        old_value BLOB);
    CREATE INDEX kine_name_index ON kine (name);
    CREATE INDEX kine_name_id_index ON kine (name, id);
    CREATE INDEX kine_id_deleted_index ON kine (id, deleted);
    CREATE INDEX kine_prev_revision_index ON kine (prev_revision);
    CREATE UNIQUE INDEX kine_name_prev_revision_uindex ON kine (name, prev_revision);
    CREATE INDEX kine_id_compact_rev_key_with_prev_revision_index ON kine (id, name, prev_revision)
        WHERE name != 'compact_rev_key' AND prev_revision != 0"""


class KineFile:
    """`keys` is what an import must find. The file is closed between calls."""

    def __init__(self, path: Path) -> None:
        self.path, self.keys = path, dict[bytes, bytes]()
        self._newest: dict[str, int] = {}
        path.parent.mkdir(parents=True, exist_ok=True)
        with closing(sqlite3.connect(path)) as db:
            db.executescript(_SCHEMA)

    def write(self, *changes: tuple[str, bytes | None]) -> None:
        """None deletes a key."""
        insert = "INSERT INTO kine VALUES (NULL, ?, ?, ?, 0, ?, 0, ?, ?)"
        with closing(sqlite3.connect(self.path)) as db, db:
            for name, value in changes:
                old = self.keys.pop(name.encode(), None)
                row = (name, old is None, value is None, self._newest.get(name, 0), value, old)
                self._newest[name] = db.execute(insert, row).lastrowid or 0
                if value is not None:
                    self.keys[name.encode()] = value

    def churn(self, chance: random.Random, count: int, names: int, sizes: tuple[int, ...]) -> None:
        """Random writes, of which a tenth delete their key."""
        self.write(
            *(
                (
                    f"/registry/pods/default/pod-{chance.randrange(names)}",
                    None if chance.random() < 0.1 else chance.randbytes(chance.choice(sizes)),
                )
                for _ in range(count)
            )
        )

    def compact(self) -> None:
        """Delete all history, except that the last row stays."""
        with closing(sqlite3.connect(self.path)) as db, db:
            db.execute("PRAGMA secure_delete = OFF")
            db.execute(
                """DELETE FROM kine WHERE id < (SELECT max(id) FROM kine)
                AND (deleted OR id NOT IN (SELECT max(id) FROM kine GROUP BY name))"""
            )

    def pages(self, tree: str, kind: str = "leaf") -> list[int]:
        """The numbers of a table's or an index's pages, in the order of their keys."""
        with closing(apsw.Connection(str(self.path))) as db:
            query = "SELECT pageno FROM dbstat WHERE name = ? AND pagetype = ? ORDER BY path"
            return [number for (number,) in db.execute(query, (tree, kind))]

    def put_page(self, number: int, older_file: bytes = b"") -> None:
        """Replace a page by that of an older state of the file, or by zeros."""
        at = (number - 1) * PAGE_BYTES
        with self.path.open("r+b") as file:
            file.seek(at)
            file.write(older_file[at : at + PAGE_BYTES].ljust(PAGE_BYTES, b"\0"))

    def leak(self, count: int) -> None:
        """Add pages that are neither in a tree nor free."""
        content = bytearray(self.path.read_bytes() + bytes(count * PAGE_BYTES))
        content[28:32] = (len(content) // PAGE_BYTES).to_bytes(4)
        self.path.write_bytes(content)


def bytes_read() -> int:
    """By this process so far, also from the page cache."""
    return int(Path("/proc/self/io").read_text().split()[1])
