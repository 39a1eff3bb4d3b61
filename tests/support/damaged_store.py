"""A store with a past and a log, to be damaged, salvaged and compared with the original."""

import random
from base64 import b64encode
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path

import apsw

from kvshim.auth.state import AuthState
from kvshim.base.types import KeyRange
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.auth import load_auth
from kvshim.store.apply.members import members_of, store_cluster, store_members
from kvshim.store.apply.replay import Replay
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.opening import read_untouched
from kvshim.store.backend.options import BackendOptions
from kvshim.store.mvcc.hashing import hash_kv
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.scrub import first_damage
from kvshim.store.mvcc.store import read_store_state
from kvshim.store.mvcc.view import ReadView
from kvshim.store.salvage.inputs import Hooks, LogTail, SalvageSource
from kvshim.store.salvage.rebuild import salvage
from kvshim.store.salvage.report import Grade, Loss, LossKind, Report
from raft.interface import Entry
from raft.storage.log_storage import LogStorage

CLUSTER, TERM = 0xC1, 3
OWN = Member(id=7, name="one")
NEW_ROOT_HASH = b"hash of the new password"
ALL_KEYS = KeyRange(b"", None)


@dataclass
class Contents:
    """All that a client can see of a store."""

    keys: dict[bytes, tuple]
    leases: list
    auth: AuthState
    rest: tuple
    history: tuple

    @classmethod
    def of(cls, path: Path) -> Contents:
        return read_untouched(path, lambda session: read_store_state(session, cls._of_view))[2]

    @classmethod
    def _of_view(cls, view: ReadView) -> Contents:
        assert first_damage(view) is None
        return cls(
            {pair.key: pair._replace(sub=0) for pair in view.select(ALL_KEYS)},
            view.leases(),
            load_auth(view),
            (view.revision, view.alarms(), members_of(view)),
            (hash_kv(view, 0), view.rows("SELECT * FROM history", ())),
        )


class Original:
    """Commands go to the log and the store. `stop` marks the moment whose file gets damaged."""

    def __init__(self, folder: Path, page_bytes: int = 4096) -> None:
        self.folder, self.page_bytes = folder, page_bytes
        self.path, self.intact = folder / "kv-1.db", folder / "intact.db"
        self.options = BackendOptions(page_size=page_bytes, checkpoint_seconds=3600)
        self.images: list[bytes] = []
        self.entries: list[Entry] = []
        self._live = folder / "live.db"
        self._open()
        with self.store.write() as batch:
            store_members(batch, [OWN])
            store_cluster(batch, CLUSTER)
            batch.raise_format_version(9)
            batch.set_applied(1, TERM)
        self._replay = Replay(self.store)

    def _open(self) -> None:
        self.store = opened_store(self._live, self.options).thing
        mark = 0x1111111111111111 + len(self.images)  # the WAL's, so that a seed decides each byte
        self.store.backend.writer.db.create_scalar_function("random", lambda: mark, 0)

    def do(self, **operation) -> None:
        """Apply a command as root, with a current token."""
        index = self.store.applied_index + 1
        with self.store.read_once() as view:
            revision = load_auth(view).revision
        command = Command(id=index, user="root", auth_revision=revision, **operation)
        self.entries.append(Entry(index, TERM, command.SerializeToString()))
        self._replay.apply(self.entries[-1:])

    def put(self, key: bytes, value: bytes) -> None:
        self.do(put={"key": key, "value": value})

    def swap(self, key: bytes, *success: dict) -> None:
        """A transaction on the condition that the key is unchanged, as Kubernetes writes."""
        with self.store.read_once() as view:
            revision = sum(pair.mod_revision for pair in view.select(KeyRange.of(key, b"")))
        compare = {"key": key, "target": "MOD", "mod_revision": revision}
        self.do(txn={"compare": [compare], "success": success})

    def add_user(self, name: str) -> None:
        self.do(user_add={"name": name, "hashedPassword": b64encode(name.encode() * 9)})
        self.do(role_add={"name": name})
        self.do(user_grant_role={"user": name, "role": name})

    def sweep(self) -> None:
        while self.store.run_upkeep():
            pass

    def stop(self) -> None:
        """Keep an image of the file. Commands after the last one are only in the log."""
        self.store.close()
        self.images.append(self._live.read_bytes())
        self._open()
        self._replay = Replay(self.store)

    def finish(self) -> Original:
        self.sweep()
        self.store.close()
        self.expected = Contents.of(self._live)
        with closing(LogStorage.open(self.folder / "raft.db")) as log:
            log.bootstrap(CLUSTER, OWN.id, compacted_index=1, compacted_term=TERM, term=TERM)
            log.append(self.entries)
            tail = LogTail(log.path, log.last_index)
        self.source = SalvageSource(self.path, tail, CLUSTER, OWN, options=self.options)
        self.intact.write_bytes(self.images[-1])
        self.damage({})
        return self

    def damage(self, pages: Mapping[int, bytes]) -> None:
        """Write the last image, with other bytes at these offsets."""
        image = bytearray(self.images[-1])
        for at, page in pages.items():
            image[at : at + len(page)] = page
        remove_database(self.path)
        self.path.write_bytes(image)

    def query(self, statement: str, *parameters) -> list[tuple]:
        """Read the undamaged file."""
        return read_untouched(self.intact, lambda session: session.all(statement, parameters))

    def present_keys_by_page(self) -> dict[int, set[bytes]]:
        """The keys whose present version is on each leaf or overflow page of `history`."""
        versions = iter(
            self.query("SELECT kv.key FROM history LEFT JOIN kv USING (id) ORDER BY id")
        )
        found = defaultdict(set)
        for number, kind, way, count in self.query(
            "SELECT pageno, pagetype, path, ncell FROM dbstat WHERE name = 'history' ORDER BY path"
        ):
            if kind == "leaf":
                cells = [key for (key,) in islice(versions, count)]
                found[number] = set(cells) - {None}
            elif kind == "overflow":
                found[number] = {cells[int(way.split("+")[0][-3:], 16)]} - {None}
        return found

    def salvaged(self, at_least: Grade = Grade.LOSSY, **source) -> Outcome:
        """Salvage the damaged file, and assert that all differences in keys are named."""
        losses: list[Loss] = []
        built = salvage(
            replace(self.source, **source),
            self.folder,
            at_least=at_least,
            root_hash=NEW_ROOT_HASH,
            hooks=Hooks(on_loss=losses.append),
        )
        new, old = Contents.of(built.path), self.expected
        differing = {key for key in old.keys | new.keys if old.keys.get(key) != new.keys.get(key)}
        named = [loss.keys for loss in losses if loss.keys]
        assert {key for key in differing if not any(each.contains(key) for each in named)} == set()
        lost = {loss.keys.start for loss in losses if loss.kind is LossKind.KEY}
        assert lost.isdisjoint(new.keys)
        assert {pair.lease for pair in new.keys.values()} <= {0, *(each.id for each in new.leases)}
        assert (built.report.grade is Grade.LOSSY) == bool(losses)
        assert built.report.keys_kept == len(new.keys)
        return Outcome(built.report, new, differing)


@dataclass
class Outcome:
    report: Report
    contents: Contents
    differing: set[bytes]


def busy_store(original: Original, rng: random.Random, *, keys: int, tail: int) -> Original:
    """Rounds of writes, with leases, users, long values, and an unfinished compaction."""
    names = [b"/registry/pods/default/%s-%03d" % (b"x" * 40, number) for number in range(keys)]
    for lease, user in enumerate(("root", "ann", "bob", "eve"), 1):
        original.add_user(user)
        original.do(auth_enable={})
        original.do(lease_grant={"ID": lease, "TTL": 60 + lease})
        for _ in range(keys * 2 // 3):
            _write(original, rng, names, lease)
        original.put(names[lease], rng.randbytes(original.page_bytes * 5 // 2))
        original.do(compaction={"revision": max(1, original.store.revision - keys // 2)})
        if user != "eve":
            original.sweep()
        original.stop()
    for _ in range(tail):
        _write(original, rng, names, lease)
    if tail:
        original.do(lease_revoke={"ID": 2})
    return original.finish()


def _write(original: Original, rng: random.Random, names: list[bytes], leases: int) -> None:
    first, second = (
        {"key": key, "value": rng.randbytes(rng.randrange(200)), "lease": rng.randrange(leases + 1)}
        for key in rng.sample(names, 2)
    )
    key, kind = first["key"], rng.random()
    if kind < 0.2:
        original.swap(key, {"request_delete_range": {"key": key}})
    elif kind < 0.23:
        original.do(delete_range={"key": key, "range_end": key[:-1] + b"9"})
    elif kind < 0.4:
        original.swap(key, {"request_put": first}, {"request_put": second})
    else:
        original.do(put=first)


@contextmanager
def unreadable(path: Path, offset: int) -> Iterator[str]:
    """The name of a VFS on which each read of this byte of the file fails, as with EIO."""

    class File(apsw.VFSFile):
        def xRead(self, amount, start):
            if start <= offset < start + amount:
                raise apsw.exception_for(apsw.SQLITE_IOERR_READ)
            return super().xRead(amount, start)

    class Disk(apsw.VFS):
        def xOpen(self, name, flags):
            text = name.filename() if isinstance(name, apsw.URIFilename) else name
            return (File if text == str(path) else apsw.VFSFile)("", name, flags)

    disk = Disk("bad-sector", "")
    try:
        yield "bad-sector"
    finally:
        disk.unregister()
