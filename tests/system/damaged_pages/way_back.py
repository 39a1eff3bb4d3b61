"""An operator who knows only what kvshim prints."""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from kvshim.admin.status import NOT_DIAGNOSED, Health
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.machine import Machine
from kvshim.base.errors import KvshimError
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.logs import LogEvent
from kvshim.machine.facts.local_node import ask_node
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.options import SCRATCH
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.store import Store
from tests.support.datastore import Datastore
from tests.support.messages import says, wording
from tests.support.terminal import lines_in, paste, steps_in
from tests.support.waiting import wait_until
from tests.system.damaged_pages.original import store_file

SECONDS_MAX = 90
RECOVER = "kvshim recover"
EXISTING = "--initial-cluster-state=existing"
MISMATCHES = (
    wording("data_dir.store_of_another"),
    wording("data_dir.store_of_another_term"),
    wording("data_dir.store_older_than_log"),
    wording("data_dir.log_older_than_store"),
)
"""What a changed ID or log position looks like (docs/limits.md#damage-and-repair)."""


class NoWayBack(Exception):
    """The node has exited, or the advised command has failed."""


@contextmanager
def copied_store(node: Datastore) -> Iterator[Store]:
    with tempfile.TemporaryDirectory(dir=node.directory) as folder:
        path = store_file(node)
        for file in filter(Path.exists, (wal_of(path), path)):
            shutil.copy(file, folder)
        with opened_store(Path(folder) / path.name, SCRATCH) as store:
            yield store


def scrub(node: Datastore) -> str:
    """The finding of a whole scrub. It reads a copy, since a node logs no scrub that passes."""
    try:
        with copied_store(node) as store:
            return find_damage(store)
    except (KvshimError, FileNotFoundError) as error:
        return str(error)


def health_of(node: Datastore) -> Health:
    """Waits for an answer. A node that cannot open its store answers with an error and advice."""

    def ask() -> Health:
        if not node.running:
            raise NoWayBack(node.tail())
        try:
            return ask_node(node.data_dir).health
        except AdminError as error:
            if RECOVER not in str(error):
                raise
            return replace(NOT_DIAGNOSED, causes=[StatusCode.STORE_DAMAGED.cause("", str(error))])

    return wait_until(ask, SECONDS_MAX, node.tail, ignoring=(AdminError,), every=0.1)


def heals_alone(node: Datastore) -> bool:
    """Wait until the node is whole, or until its status advises a recovery."""

    def verdict() -> tuple[bool] | None:
        health = health_of(node)
        if any(RECOVER in cause.advice for cause in health.causes):
            return (False,)
        is_whole = health.healthy and not scrub(node) and health_of(node).healthy
        return (True,) if is_whole else None

    def why() -> str:
        return f"{health_of(node)}\nscrub: {scrub(node)}\n{node.tail()}"

    return wait_until(verdict, SECONDS_MAX, why, every=0.7)[0]


def follow_status(node: Datastore) -> str:
    """Take the steps that `kvshim status` prints. Returns the output of their commands."""
    status = paste(f"kvshim status --data-dir {node.data_dir}", check=False)
    output = ""
    for step in steps_in(status.stdout + status.stderr):
        if step.command:
            done = paste(step.command, check=False)
            output += done.stdout + done.stderr
            if done.returncode:
                raise NoWayBack(output)
        elif step.line.endswith(Machine().stop().text):
            node.stop()
        elif step.line.endswith(Machine().start().text):
            node.start()
            return output
    raise AssertionError(f"the steps do not start the node:\n{status.stdout}{output}")


def refuses_its_store(node: Datastore) -> bool:
    """Has the node exited without ever serving, because its store does not match its log?"""
    has_served = LogEvent.READY in node.log.read_text()
    return not node.running and not has_served and says(node.tail(), *MISMATCHES)


def follow_refusal(node: Datastore) -> None:
    """Take each step that a refused start has printed for a store that nobody has replaced."""
    assert node.wait_exit() == 1
    steps = steps_in(node.log.read_text())
    stop, *commands, start = (
        step for step in steps if not says(step.line, wording("restore.use_other_copy"))
    )
    assert says(stop.line, wording("diagnosis.keep_node_stopped")), steps
    *_, output = [paste(step.command).stdout for step in commands]
    assert says(start.line, wording("data_dir.advice_start_as_printed")), steps
    assert EXISTING in lines_in(output)[0], output  # the step for a node with --initial-cluster
    node.flags = [*node.flags, EXISTING]
    node.start()
