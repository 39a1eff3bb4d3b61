"""Waits for what a running node's status says."""

from pathlib import Path

from kvshim.admin.status import Cause, Severity
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.machine.facts.local_node import ask_node
from tests.support.waiting import wait_until


def wait_for_verdict(
    data_dir: Path, may_fail: int, *codes: str, seconds: float = 60
) -> list[Cause]:
    """Wait until `may_fail` voters may fail, with exactly these warnings. Returns them."""
    seen: object = None
    warned: list[Cause] = []

    def look() -> bool:
        nonlocal seen
        try:
            status = ask_node(data_dir)
        except AdminError as error:
            seen = error
            return False
        seen = status.view.quorum, status.health
        warned[:] = [cause for cause in status.health.causes if cause.severity is not Severity.INFO]
        tolerated = status.view.quorum.failures_tolerated
        return (tolerated, {cause.code for cause in warned}) == (may_fail, set(codes))

    wait_until(look, seconds, lambda: str(seen), every=0.3)
    return warned
