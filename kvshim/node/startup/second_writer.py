"""Refuses to make a new cluster in a member's directory while its old cluster still writes.

Blocks. The caller has the directory locked.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from kvshim.base.advice import Advice, Step, under
from kvshim.base.errors import KvshimError
from kvshim.cluster.operator.newest_data import DataComparison, End, Origin
from kvshim.cluster.operator.node_setup import NodeSetup
from kvshim.node.startup.data_dir_facts import gather
from kvshim.node.startup.data_survey import compare_now
from kvshim.node.startup.local_data import read_local
from kvshim.node.startup.offline_member import RecoverError
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import read_member

ALLOW_RUNNING: Final = "--allow-running"
WATCH_SECONDS: Final = 7.0
"""Longer than the default of --backup-send-interval."""


def refuse_beside_quorum(compared: DataComparison, flag: str, advice: Advice) -> None:
    """Raise `RecoverError` if the other members can write without this one."""
    if compared.rejoin:
        raise _still_running(f"on {', '.join(compared.running)}", flag, advice)


def refuse_beside_writer(directory: DataDir, on_step: Callable[[str], None]) -> None:
    """Raise `RecoverError` if the old cluster has a quorum, or still sends backups.

    For a restore. A recovery need not watch the backups: it refuses if they are ahead at all.
    """
    _refuse_in_second_cluster(directory)
    try:
        local = read_local(gather(directory))
    except (KvshimError, OSError):
        return  # a restore is the remedy for an unreadable directory
    if all(member.id == local.member_id for member in local.members):
        return
    setup = NodeSetup.recorded(directory.path)
    compared = compare_now(local, setup)
    # Unlike `recover`, this has not checked whether the node can start.
    advice: Advice = [Step("start this node"), *under("if that fails", compared.advice())]
    refuse_beside_quorum(compared, ALLOW_RUNNING, advice)
    before = _end_of_backups(compared)
    if before is None or (local.end is not None and before <= local.end):
        return
    on_step(f"Checking for {WATCH_SECONDS:g} seconds that the old cluster has stopped.")
    time.sleep(WATCH_SECONDS)
    after = _end_of_backups(compare_now(local, setup))
    if after is not None and after > before:
        advice = "restore network connectivity, and start this node"
        raise _still_running("and sending backups", ALLOW_RUNNING, advice)


def _refuse_in_second_cluster(directory: DataDir) -> None:
    """A node that was started on an empty disk knows no members to ask, but they have asked it."""
    try:
        note = read_member(directory.path)
    except KvshimError:
        return
    if note is not None and note.other_cluster_writes:
        raise RecoverError(
            "another cluster lists this node as a member, and was running when this node stopped, "
            "so nothing was changed. To rejoin it, mount this node's disk, or follow the advice of "
            "`kvshim status` on another member; to replace it, stop all its members and pass "
            f"{ALLOW_RUNNING}"
        )


def _end_of_backups(compared: DataComparison) -> End | None:
    backups = (candidate for candidate in compared.candidates if candidate.origin is Origin.BACKUPS)
    return next((backup.end for backup in backups if not backup.is_fork), None)


def _still_running(sign: str, flag: str, advice: Advice) -> RecoverError:
    return RecoverError(
        f"this node's cluster is still running {sign}, so nothing was changed. To replace it, "
        f"stop all its members first, or pass {flag} to run two clusters"
    ).with_advice(advice)
