"""A real node under each shortage and each kind of work: afterwards all works without a restart."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import grpc
import pytest

from kvshim.base.errors import InternalError
from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.grpc_client import EtcdClient
from tests.support.messages import wording
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import Node, run, wait_on_nodes
from tests.system.shortages.shortages import Shortage
from tests.system.shortages.work import KEYS, SECONDS_MAX, Refused, Work, fill

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


class LimitedNode(Node):
    """A node on which a shortage can be imposed."""

    def __init__(self, shortage: Shortage) -> None:
        super().__init__(shortage.home, "first", "--bcrypt-cost=4", "--scrub-interval=1s")
        self._wrapper = shortage.wrapper

    def spawn(self, command: Sequence[str | Path], *_: Any, **options: Any) -> None:
        self.log.unlink(missing_ok=True)
        super().spawn([*self._wrapper, *command], **options)
        self.wait_started(lambda: self.has_logged(LogEvent.READY))

    def has_logged(self, *events: LogEvent) -> bool:
        self.require_running()
        return any(event in self.log.read_text() for event in events)


@pytest.fixture
def node(shortage: Shortage) -> Iterator[LimitedNode]:
    """A stopped node with data. After its start it has loaded and cached as little as it can."""
    made = LimitedNode(shortage)
    try:
        made.start()
        with closing(EtcdClient(f"127.0.0.1:{made.client}")) as etcd:
            fill(etcd)
        with closing(Work(made, "before")) as work:
            work.add_root()
        made.stop_cleanly(SECONDS_MAX)
        yield made
    finally:
        made.kill()
        print(made.tail())


def test_all_work_succeeds_after_a_shortage(node: LimitedNode, shortage: Shortage) -> None:
    # Given a node that sends backups
    (backups := shortage.home / "backups").mkdir()
    node.flags += (f"--backup-to={backups}", "--backup-send-interval=1s")
    node.start()
    wait_until(lambda: node.has_logged(LogEvent.BACKUP_COPIED), SECONDS_MAX)

    # When a shortage meets each kind of work, each is answered, and the essential ones succeed
    with closing(Work(node, "during")) as work:
        with shortage.imposed(node.pid):
            work.metrics()
            refusals = [refusal_of(job) for job in work.refusable()]
            for job in work.essential():
                job()
            wait_until(lambda: node.has_logged(LogEvent.BACKUP_FAILED), SECONDS_MAX)
        work.write_and_watch()
    assert any(refusals)
    assert not {wording("admin_socket.internal_error"), InternalError.text} & set(refusals)

    # Then backups resume by themselves, everything succeeds, and no problem is remembered
    wait_until(lambda: node.has_logged(LogEvent.BACKUP_WELL), SECONDS_MAX)
    with closing(Work(node, "after")) as work:
        for job in (work.metrics, work.process_metrics, *work.refusable(), *work.essential()):
            job()
    assert not node.ask("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse).alarms
    run("backup", "verify", f"--data-dir={node.data}")

    # And the node stops cleanly during another one
    shortage.imposed(node.pid).__enter__()  # it ends with the process
    node.stop_cleanly(SECONDS_MAX)


def refusal_of(job: Callable[[], None]) -> str:
    """The error with which the node answers; empty if the job succeeds. Silence fails the test."""
    try:
        job()
    except Refused as error:
        return str(error)
    except grpc.RpcError as error:
        if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
            raise
        return str(error.details())
    return ""


def test_node_joins_after_a_shortage(node: LimitedNode, shortage: Shortage, tmp_path: Path) -> None:
    node.start()
    joiner, line = Node(tmp_path, "second"), node.join_line()
    held_up = (LogEvent.ACCEPT_FAILED, LogEvent.SNAPSHOT_FAILED)

    def has_the_data() -> bool:
        if not joiner.running:  # it was refused
            joiner.join(node.join_line())
        count = pb.RangeRequest(key=b"big/", range_end=b"big0", count_only=True, serializable=True)
        return joiner.ask("KV/Range", count, pb.RangeResponse).count == KEYS

    try:
        with shortage.imposed(node.pid):
            joiner.join(line)
            wait_until(lambda: not joiner.running or node.has_logged(*held_up), SECONDS_MAX)
        wait_on_nodes(has_the_data, joiner.tail, SECONDS_MAX)
        joiner.stop_cleanly(SECONDS_MAX)
    finally:
        joiner.kill()
    node.stop_cleanly(SECONDS_MAX)
