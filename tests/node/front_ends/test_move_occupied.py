"""`kvshim move` never replaces another log, and the cluster keeps its own then."""

from pathlib import Path

from kvshim.node.front_ends.moved_log import recorded_move
from tests.node.front_ends.moving import (
    DECIDING,
    finished,
    is_front_end,
    locked,
    move,
    wait_until_held,
    writes,
)
from tests.support.messages import says, wording
from tests.support.postgres import Postgres
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster


def test_log_move_is_taken_back_if_another_log_begins_first(
    tmp_path: Path, postgres: Postgres
) -> None:
    with Cluster(1, tmp_path) as cluster:
        member = cluster.start()
        with locked(postgres, DECIDING) as deciding:
            moving = move(member, postgres.url())
            wait_until_held(postgres, deciding, moving)
            deciding.execute("update kvshim.log set epoch = 99")
            deciding.execute("insert into kvshim.entries values (1, 1, 99, '')")
            deciding.execute(
                "insert into kvshim.snapshots values (gen_random_uuid(), 1, 99, '', 0, 0, true)"
            )
        assert says(finished(moving, 1), wording("move.database_taken"))
        assert writes(member, b"after")()
        wait_until(lambda: recorded_move(member.data_dir) is None)

        assert says(finished(move(member, postgres.url()), 1), wording("move.database_has_log"))

        assert not is_front_end(member)
        assert postgres.sql("select epoch, origin is null from kvshim.log") == "99|t"
        assert postgres.sql("select epoch from kvshim.entries") == "99"
