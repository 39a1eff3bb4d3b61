"""A cluster without Raft: an entry is applied at once, and reaches every connected member's log."""

from kvshim.base.version import AUTOMATIC_VERSION
from kvshim.config.model import RetentionFlags
from kvshim.pb.etcd.rpc_pb2 import PutRequest
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.pb.kvshim.member_pb2 import BackupRetention, MemberAttributesRequest, MemberChange
from kvshim.store.apply.members import cluster_of, members_of
from kvshim.store.apply.replay import Replay
from raft.interface import Entry, EntryKind, Index, Term
from raft.types import ChangeKind, ConfChange
from tests.system.backup_months.member import Member
from tests.system.backup_months.model import require
from tests.system.backup_months.virtual_time import true_ms

NO_FLAGS = RetentionFlags(None, None)
KEYS = 5


class Cluster:
    """Begins with the one member in `store`. `life` is its model."""

    version = AUTOMATIC_VERSION

    def __init__(self, world, life, store, *, flags=NO_FLAGS, secret=None, offset_ms=0):
        self.world, self.life, self.store = world, life, store
        self._replay = Replay(store)
        self._entries = {}
        self._term = store.applied_term
        self.leader = None
        life.retentions.append((true_ms(), life.keep_ms, life.daily_ms))
        with store.read() as view:
            self.id, (first,) = cluster_of(view), members_of(view)
        self.members = [Member(self, first.id, flags, secret, offset_ms)]
        self.members[0].start()
        self.elect()
        self._publish(self.members[0])

    @property
    def connected(self):
        return [member for member in self.members if member.is_connected]

    @property
    def has_majority(self):
        return 2 * len(self.connected) > len(self.members)

    @property
    def is_uniform(self):
        """Do all members have one key and one time?"""
        return len({(member.secret, member.clock.offset_ms) for member in self.members}) == 1

    @property
    def senders(self):
        return [member for member in self.connected if member.sender.sends]

    def elect(self):
        if self.leader is None and self.has_majority:
            self.leader = self.world.chance.choice(self.connected)
            self._term += 1
            self.life.elections.append(true_ms())
            self._commit(b"")

    def notice_changes(self):
        """Call when a member has left or come back."""
        self.life.elections.append(true_ms())
        if not self.has_majority or self.leader not in self.connected:
            self.leader = None
        if self.leader is not None:
            self._replicate()

    def write(self):
        life = self.life
        key = b"key-%d" % self.world.chance.randrange(KEYS)
        value = f"{life}-{len(life.states)}".encode()
        self._commit(Command(id=1, put=PutRequest(key=key, value=value)).SerializeToString())
        life.put(key, value)
        revision = self.store.revision
        require(revision not in life.family.revisions, "revisions", f"{life} repeats {revision}")
        life.family.revisions.add(revision)

    def truncate_logs(self):
        for member in self.connected:
            member.log.compact(member.log.last_index)
        self._entries.clear()

    def join(self, flags, secret, offset_ms):
        number = self.store.applied_index + 1
        self._change(ChangeKind.ADD_VOTER, number)
        member = Member(self, number, flags, secret, offset_ms)
        self.members.append(member)
        member.start()
        self._publish(member)
        return member

    async def remove(self, member):
        self._change(ChangeKind.REMOVE, member.number)
        await member.kill()
        member.log.close()
        self.members.remove(member)
        self._model_retention()
        self.notice_changes()

    async def end(self):
        """Kill all members. The store stays open."""
        self.leader = None
        for member in self.members:
            await member.kill()
            member.log.close()
        self.life.age()

    def _publish(self, member):
        flags = BackupRetention(
            keep_ms=member.flags.keep_ms, keep_daily_ms=member.flags.keep_daily_ms
        )
        request = MemberAttributesRequest(id=member.number, name=str(member), retention=flags)
        self._commit(Command(id=1, member_attributes=request).SerializeToString())
        self._model_retention()

    def _model_retention(self):
        life, flags = self.life, [member.flags for member in self.members]
        life.age()
        life.keep_ms = max(filter(None, (each.keep_ms for each in flags)), default=life.keep_ms)
        life.daily_ms = max(
            filter(None, (each.keep_daily_ms for each in flags)), default=life.daily_ms
        )
        life.retentions.append((true_ms(), life.keep_ms, life.daily_ms))

    def _change(self, kind, number):
        change = ConfChange(kind, number, MemberChange(id=1).SerializeToString())
        self._commit(change.encode(), EntryKind.CONF_CHANGE)

    def _commit(self, data, kind=EntryKind.NORMAL):
        entry = Entry(Index(self.store.applied_index + 1), Term(self._term), data, kind)
        self._entries[entry.index] = entry
        self._replay.apply([entry])
        self._replicate()

    def _replicate(self):
        for member in self.connected:
            lacking = range(member.log.last_index + 1, self.store.applied_index + 1)
            if lacking and lacking[0] not in self._entries:
                member.begin_log()
            elif lacking:
                member.log.append([self._entries[index] for index in lacking])
