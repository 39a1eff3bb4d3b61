"""A member that cannot install its snapshot says so, and does not stay leader."""

from contextlib import suppress
from pathlib import Path
from subprocess import DEVNULL, Popen

import grpc
import pytest

from kvshim.logs import LogEvent
from tests.support.messages import says, wording
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.joined_nodes import run
from tests.system.cluster.thin_links import term, wait_writes
from tests.system.shortages.shortages import Threads


@pytest.mark.long
@pytest.mark.timeout(300)
def test_member_that_applies_nothing_gives_up_leadership(tmp_path: Path) -> None:
    shortage = Threads(tmp_path)
    with Cluster(3, tmp_path) as cluster:
        limited, *others = cluster.members
        limited.launcher = shortage.wrapper
        cluster.start()
        wait_writes(cluster.members, 10)
        here = f"--data-dir={limited.data_dir}"

        def has_led() -> bool:
            with suppress(grpc.RpcError):  # it may resign before the move is answered
                cluster.move_leader(limited)
            return term(cluster) > before

        with shortage.imposed(limited.pid):
            repair = Popen([KVSHIM, "repair", here], stdin=DEVNULL)
            wait_until(lambda: LogEvent.WORK_POSTPONED in limited.log.read_text(), 60, limited.tail)
            before = term(cluster)
            wait_until(has_led, 60)
            cluster.wait_leader(other_than=limited)
            wait_writes(others, 10)
            assert says(run("status", here, code=None).stdout, wording("shortage.install_waits"))
        repair.wait(120)
        wait_writes(cluster.members, 10)
