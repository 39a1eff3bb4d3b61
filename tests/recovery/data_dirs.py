"""Data directories of every kind, made by kvshim's storage classes in this process.

A `Life` is a member without a network: what is written to it goes through log and store as in a
node. `killed` copies its files while it is open, as a SIGKILL leaves them.
"""

import shutil
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final
from unittest.mock import patch

from kvshim.base.errors import DataLost
from kvshim.base.types import KeyRange, LeaseID
from kvshim.cli.data.recover import run as recover
from kvshim.cluster.membership.joined import Joined, Peer
from kvshim.config.loading import LoadedConfig, load
from kvshim.config.model import Config, LogConfig
from kvshim.logs import Logger, open_logger
from kvshim.node.startup.forming import Formation, form
from kvshim.node.startup.initial_members import InitialMembers
from kvshim.node.startup.storage import Storage
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.certificates import key_pem, make_csr, new_key
from kvshim.pki.files import Pki
from kvshim.recovery.comparison.data_survey import advised
from kvshim.recovery.offline.import_staging import make_data
from kvshim.recovery.offline.recovery import replay
from kvshim.store.apply.members import membership_of, store_members
from kvshim.store.backend.datadir import DataDir
from kvshim.store.mvcc.store import Store
from raft.core.types import HardState
from raft.interface import Entry, Index, MemberId, SnapshotMeta, Term
from raft.storage.log_write import LogWrite

PORTS: Final = {"a": 1, "b": 2, "c": 3}
"""Peer ports of members, none of which runs."""
ISSUED_AT: Final = 1_700_000_000.0
ALL: Final = KeyRange(b"", None)


@cache
def _logger(config: LogConfig) -> Logger:
    """One logger for all lives, since each has a thread."""
    return open_logger(config)


def url_of(name: str) -> str:
    return f"http://127.0.0.1:{PORTS[name]}"


def config_of(path: Path, *flags: str) -> Config:
    loaded = load(("--data-dir", str(path), *flags), {})
    assert isinstance(loaded, LoadedConfig)
    return loaded.config


def flags_of(name: str, token: str = "one") -> tuple[str, ...]:
    """The flags of one of three members."""
    members = ",".join(f"{host}={url_of(host)}" for host in PORTS)
    return (
        f"--name={name}",
        f"--initial-advertise-peer-urls={url_of(name)}",
        f"--initial-cluster={members}",
        f"--initial-cluster-token={token}",
    )


async def heard_all(first: InitialMembers, *_: object) -> dict[int, int]:
    """Stand in for `wait_for_all`: all first members are present and new."""
    return {member.id: member.id for member in first.members()}


class Life:
    """A running member. Raises `KvshimError` where a node would refuse to start."""

    storage: Storage
    formation: Formation

    @classmethod
    async def begin(cls, path: Path, *flags: str) -> Life:
        """Start: open the data, form or join a cluster if needed, and apply the log."""
        life, config = cls(), config_of(path, *flags)
        life.path, life.directory = path, DataDir.open(path)
        try:
            life.storage = Storage.open(life.directory, config)
            try:
                with patch("kvshim.node.startup.forming.wait_for_all", heard_all):
                    life.formation = await form(life.storage, config, path, _logger(config.log))
                replay(life.storage.log, life.storage.store)
            except BaseException:
                life._close()
                raise
        except DataLost as finding:
            with closing(life.directory):
                raise advised(finding, life.directory, config) from None
        except BaseException:
            life.directory.close()
            raise
        return life

    path: Path
    directory: DataDir

    def write(self, *keys: str) -> None:
        """Put keys, each committed and applied."""
        log = self.storage.log
        log.upgrade()
        term = Term(max(log.hard_state.term, 2))
        for key in keys:
            put = rpc_pb2.PutRequest(key=key.encode(), value=b"value of " + key.encode())
            index = Index(log.last_index + 1)
            entry = Entry(index, term, Command(id=index, put=put).SerializeToString())
            log.append([entry], hard_state=HardState(term, MemberId(0), index))
            log.save_hard_state(HardState(term, MemberId(0), index))
        replay(log, self.storage.store)

    def keys(self) -> set[str]:
        with self.storage.store.read() as view:
            return {pair.key.decode() for pair in view.select(ALL)}

    def killed(self, copy: Path) -> Path:
        """Copy the files while the member runs."""
        shutil.copytree(self.path, copy)
        return copy

    def stop(self) -> None:
        """Stop cleanly."""
        self._close()
        self.storage.record_stop()
        self.directory.close()

    def _close(self) -> None:
        self.storage.store.close()
        self.storage.log.close()


@dataclass(frozen=True, slots=True)
class Made:
    """One member's directory at three moments, and its flags."""

    early: Path
    """After a clean stop, with half of the keys."""
    clean: Path
    killed: Path
    flags: tuple[str, ...] = ()


KEYS: Final = {f"key-{number:02}" for number in range(20)}


async def age(path: Path, flags: Sequence[str] = (), cut: int = 0) -> Made:
    """Let the member of a directory write all of `KEYS`; its log is cut through entry `cut`."""
    half = sorted(KEYS)[: len(KEYS) // 2]
    life = await Life.begin(path, *flags)
    life.write(*half)
    life.stop()
    early = path.with_name(path.name + "-early")
    shutil.copytree(path, early)
    life = await Life.begin(path, *flags)
    *rest, last = sorted(KEYS - set(half))
    life.write(*rest)
    life.storage.backend.checkpointer.truncate()
    life.storage.log.checkpoint()
    if cut:
        life.storage.log.compact(Index(cut))
    life.write(last)  # the WALs begin anew, and lack what the files have
    killed = life.killed(path.with_name(path.name + "-killed"))
    life.stop()
    return Made(early, path, killed, tuple(flags))


async def plain(path: Path) -> Made:
    """A node without flags, which has a CA of its own."""
    life = await Life.begin(path)
    Pki.of(path).found(life.formation.cluster_id, life.formation.member_id, [], ISSUED_AT)
    life.stop()
    return await age(path)


async def cut(path: Path) -> Made:
    """The same, after so long that its log was cut."""
    return await age(path, cut=15)


async def formed(path: Path, name: str = "a") -> Made:
    """A member of three that were formed by flags. Members of one folder are of one cluster."""
    return await age(path, flags_of(name, token=path.parent.name))


async def joined(path: Path) -> Made:
    """A member that came by `kvshim join`, and got its store from another."""
    first = await Life.begin(path.with_name(path.name + "-first"))
    ids = first.formation
    authority = Pki.of(first.path)
    authority.found(ids.cluster_id, ids.member_id, [], ISSUED_AT)
    own = Member(id=0xB0B, name="b", peer_urls=[url_of("b")], managed=True)
    with first.storage.store.write() as batch:
        store_members(batch, [*first.storage.members(), own])
    first.write("key-00")
    ca, key, pki = authority.authority(), new_key(), Pki.of(path)
    assert ca is not None
    certificate = ca.issue(make_csr(key), ids.cluster_id, own.id, [], ISSUED_AT)
    peers = tuple(map(Peer.of, first.storage.members()))
    DataDir.open(path).close()
    Joined(ids.cluster_id, own.id, "b", (url_of("b"),), (), peers).save(path)
    pki.keep_certificate(key_pem(key), certificate, ca.certificate_der)
    life = await Life.begin(path)
    install(life, first.storage.store)
    life.stop()
    first.stop()
    return await age(path)


def install(life: Life, source: Store) -> None:
    """A snapshot comes and is used, as `raft.snapshots` and the state machine do it."""
    storage, received = life.storage, life.path / "received.tmp"
    index, term, membership = source.copy(received, membership_of)
    snapshot = SnapshotMeta(Index(index), Term(term), membership)
    generation = storage.generations.accept(received, snapshot, Index(0))
    state = HardState(Term(term), MemberId(0), Index(index))
    storage.log._write(LogWrite(snapshot, (), state), None, generation)
    storage.store.replace(storage.generations.open(generation))


async def recovered(path: Path) -> Made:
    """The sole survivor of three."""
    before = await formed(path.with_name(path.name + "-before"))
    shutil.copytree(before.killed, path)
    recover(["--from-this-node", "--yes", "--data-dir", str(path)])
    return await age(path)


async def restored(path: Path) -> Made:
    """The backup that a recovery made, put into an empty directory."""
    before = await formed(path.with_name(path.name + "-before"))
    recover(["--from-this-node", "--yes", "--data-dir", str(before.killed)])
    (backup,) = (before.killed / "backups").iterdir()
    shutil.copytree(backup, path)
    return await age(path, before.flags)


async def imported(path: Path) -> Made:
    """Data that was there before the cluster began."""

    def fill(store: Store, _room: Path) -> None:
        with store.write() as batch:
            for key in ("imported-0", "imported-1"):
                txn = batch.begin()
                txn.put(key.encode(), b"value", LeaseID(0))
                txn.finish()

    make_data(path, fill)
    return await age(path)


KINDS: Final[Mapping[str, Callable[[Path], Awaitable[Made]]]] = {
    maker.__name__: maker for maker in (plain, cut, formed, joined, recovered, restored, imported)
}
