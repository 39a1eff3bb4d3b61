"""After entries were lost, clients get no revision that is older than one they have read."""

from pathlib import Path

from kvshim.base.errors import RevisionCompacted
from kvshim.base.types import KeyRange, LeaseID
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim.command_pb2 import Command, HistoryLostRequest
from kvshim.store.apply.outcome import BatchOutcome
from kvshim.store.mvcc.records import LeaseRecord
from tests.store.apply.support import Member

SKIPPED = 1_000


def test_history_lost_raises_revision_and_compacts(tmp_path: Path) -> None:
    member = Member(tmp_path)
    member.put_through(5)
    member.apply(Command(id=1, lease_grant=pb.LeaseGrantRequest(ID=3, TTL=60)))
    member.wait_applied()
    before = member.store.revision
    member.apply(Command(id=2, history_lost=HistoryLostRequest(revisions=SKIPPED)))
    member.wait_applied()
    assert member.store.revision == member.store.compact_revision == before + SKIPPED
    with member.store.read() as view:
        assert list(view.leases()) == [LeaseRecord(LeaseID(3), 60, 0)]
    outcome = next(o for o in reversed(member.outcomes) if isinstance(o, BatchOutcome))
    assert outcome.in_history == [KeyRange(b"", None)]
    assert not any(isinstance(answer, RevisionCompacted) for _, answer in outcome.answers)
    member.close()
