"""A random load whose every event is recorded, and the backups that real senders make of it."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import NamedTuple

from kvshim.backup.destination.folder import Folder
from kvshim.backup.sending.sender_assignment import SenderAssignment
from kvshim.inspection.source import Selection, consistently
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.apply.hooks import offline_hooks
from kvshim.store.apply.machine import ApplyMachine
from tests.support.backup_senders import Flaky, Member, send_to, settled
from tests.support.backups import Source


class Seen(NamedTuple):
    """An event, as a watcher with `prev_kv` gets it."""

    revision: int
    key: bytes
    before: bytes | None
    after: bytes | None


def seen_in(event):
    """`event` is etcd's message."""
    before = event.prev_kv.value if event.HasField("prev_kv") else None
    after = None if event.type == event.DELETE else event.kv.value
    return Seen(event.kv.mod_revision, event.kv.key, before, after)


def history_of(source, selection=Selection(), after=0, through=1 << 38):  # noqa: B008
    """What a source says that a watcher saw."""

    def read():
        source.reach()
        edits = source.edits(source.changes(selection, after, through))
        return [Seen(e.change.revision, e.change.key, e.before, e.after) for e in edits][::-1]

    return consistently(read)


class WatchedSource(Source):
    """Adds leases that end, transactions that fail, and puts that name no value."""

    def __post_init__(self):
        super().__post_init__()
        self.seen, self.times = [], {}
        self.replay = _WatchedReplay(self)

    def _command(self, index):
        chance = self.random
        choice, key = chance.random(), b"key-%02d" % chance.randrange(30)
        with self.store.read() as view:
            lease = chance.choice([each.id for each in view.leases()] or [0])
        if choice < 0.1:
            return Command(id=index, put=rpc_pb2.PutRequest(key=key, value=b"", lease=lease))
        if choice < 0.14:
            return Command(id=index, lease_revoke=rpc_pb2.LeaseRevokeRequest(ID=lease))
        if choice < 0.2:
            return Command(id=index, put=rpc_pb2.PutRequest(key=key, ignore_value=True))
        if choice < 0.35:
            compare = rpc_pb2.Compare(key=key, target="VERSION", result="GREATER", version=1)
            put = rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=key, value=b"%d" % index))
            delete = rpc_pb2.RequestOp(request_delete_range=rpc_pb2.DeleteRangeRequest(key=key))
            txn = rpc_pb2.TxnRequest(
                compare=[compare], success=[put], failure=[delete] * (index % 2)
            )
            return Command(id=index, txn=txn)
        if choice < 0.38 and self.store.revision > self.store.compact_revision:
            compaction = rpc_pb2.CompactionRequest(revision=self.store.revision)
            return Command(id=index, compaction=compaction)
        return super()._command(index)

    def state_at(self, revision):
        return next(self.contents[index] for index, at in self.revisions.items() if at == revision)


class _WatchedReplay:
    def __init__(self, source):
        self._source = source
        hooks = replace(offline_hooks(_fail), deliver=self._deliver)
        self._machine = ApplyMachine(source.store, hooks)

    def apply(self, entries):
        self._machine.apply(entries)
        while self._machine.run_once():
            pass

    def _deliver(self, outcome):
        encoded = b"".join(event.encoded(True) for event in outcome.events)
        self._source.seen += map(seen_in, rpc_pb2.WatchResponse.FromString(encoded).events)
        self._source.times.setdefault(outcome.revision, self._source.time_ms)


def _fail(error):
    raise error


class Cluster:
    """Members that take turns to send the backups of one `WatchedSource`."""

    def __init__(self, source, place, key_file):
        self.source, self._place, self._key_file = source, place, key_file
        self.member = None
        self._members = 0

    async def change_sender(self):
        if self.member is not None:
            await self.member.kill()
        self._members += 1
        assignment = SenderAssignment(self._members, asyncio.get_running_loop().time)
        self.member = Member(self._members, self.source, self._place, assignment)
        self.member.copy_seconds, self.member.key_file = 1_000_000, self._key_file
        self.member.start()
        await settled([self.member], self.source)
        await self.member.sender.full_backups.finish()

    async def write(self, seconds):
        """Ten entries a second."""
        for _ in range(seconds):
            self.source.write(10)
            await settled([self.member], self.source)

    async def back_up(self):
        await settled([self.member], self.source)  # verification waits only a second for changes
        return await self.member.sender.back_up_now()


@asynccontextmanager
async def backed_up_cluster(directory, monkeypatch, seed=1, key_file=None):
    """Its backups go to `directory / "place"`. Its store stays in `directory / "source"`."""
    (directory / "place").mkdir()
    folder = await Folder.open(directory / "place")
    place = Flaky(folder, None)
    send_to(place, monkeypatch)
    source = WatchedSource(directory / "source", folder, seed=seed)
    cluster = Cluster(source, place, key_file)
    try:
        await cluster.change_sender()
        yield cluster
    finally:
        await cluster.member.kill()
        source.close()
