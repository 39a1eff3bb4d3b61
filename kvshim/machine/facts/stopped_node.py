"""What `kvshim status` says if no node runs: the likely cause first.

It takes no lock and opens no database, since that would stop a node that is starting.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.advice.detection import own_machine
from kvshim.advice.machine import Machine
from kvshim.advice.runners import Runner
from kvshim.base.advice import Step, under
from kvshim.base.errors import KvshimError, MemberRemoved, StartupError
from kvshim.cluster.membership.duplicate_member import RunRefused, was_refused
from kvshim.cluster.membership.removal import refuse_removed
from kvshim.cluster.operator.admin_socket import NoAnswer
from kvshim.config.service_variables import VARIABLES, is_service_data_dir
from kvshim.machine.facts import service_state, unfinished
from kvshim.machine.kubernetes import distributions
from kvshim.machine.kubernetes.distribution import DistributionSettings
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.member_file import KEEP_NAME, MEMBER_NAME, Began, read_member
from kvshim.store.backend.own_files import STORE, own_files
from raft.paths import exists

_UNLESS: Final = "unless this cluster was recovered or restored elsewhere"
_READ_JOURNAL: Final = Step("read its log", "journalctl -u kvshim -n 50")


def explained(error: NoAnswer, data_dir: Path) -> KvshimError:
    """The error with the reason why the node does not run, as far as that is known."""
    here = own_machine(data_dir)
    if here.pod and here.pod.is_stopped:
        return NoAnswer("the node of this pod is stopped").with_advice([here.start()])
    with suppress(OSError):  # a move may not have made the service's directory yet
        if (is_service_data_dir(data_dir) or not exists(data_dir)) and (
            warning := unfinished.warning()
        ):
            return NoAnswer(warning[0]).with_advice(warning[1])
    if is_service_data_dir(data_dir) and (found := _awaiting_move(data_dir)):
        finish = Step("finish it", "kvshim setup")
        return NoAnswer(f"the move of {found.name} to kvshim is not finished").with_advice([finish])
    if is_service_data_dir(data_dir) and service_state.has_systemd() and service_state.is_known():
        return error if service_state.is_active() else _about_service(data_dir)
    if refusal := _recorded_refusal(data_dir):
        return refusal
    if _may_start(data_dir):
        start = Step(f"start it, {_UNLESS}", condition="if it is stopped")
        return error.with_advice([start, _compare(here)])
    return error.with_advice([_compare(here)] if exists(data_dir / MEMBER_NAME) else [])


def _awaiting_move(data_dir: Path) -> DistributionSettings | None:
    """The distribution that has been switched to this directory, before its node has run."""
    with suppress(KvshimError, OSError):
        if own_files(data_dir, STORE) and not service_state.is_active():
            for found in map(distributions.read, distributions.installed(distributions.ROOT)):
                if found.awaits_certificate and exists(found.plan_file):
                    return found
    return None


def _about_service(data_dir: Path) -> KvshimError:
    here = Machine(str(data_dir.absolute()), Runner.SERVICE)
    start = [Step(f"start it, {_UNLESS}", here.start().command)] if _may_start(data_dir) else []
    is_starting = service_state.is_starting()
    # An error from before a restore or a recovery has rewritten this file no longer holds.
    record = data_dir / MEMBER_NAME
    finding, steps = service_state.latest_error(record.stat().st_mtime if exists(record) else 0)
    if finding and is_starting:
        fix = Step(f"fix that, and systemd starts it again; its settings are in {VARIABLES}")
        return NoAnswer(f"the service has failed: {finding}").with_advice(steps or [fix])
    if finding:  # nothing tries again, so the error may be old
        error = NoAnswer(f"the service is stopped, and its last run failed: {finding}")
        return error.with_advice([*under("if that is fixed", start), *steps])
    if refusal := _recorded_refusal(data_dir):
        return refusal
    if is_starting and service_state.has_failed():
        finding = "the service has exited, and systemd starts it again"
        return NoAnswer(finding).with_advice([_READ_JOURNAL])
    if is_starting:
        wait = Step("repeat this command in a few seconds")
        return NoAnswer("the service is starting").with_advice([wait, _READ_JOURNAL])
    steps = [*start, _compare(here)] if start else [_READ_JOURNAL]
    return NoAnswer("the service is stopped").with_advice(steps)


def _recorded_refusal(data_dir: Path) -> KvshimError | None:
    """Its exit code is that of any node that does not answer."""
    with suppress(StartupError):  # a start repairs a damaged record, or says why it cannot
        try:
            refuse_removed(data_dir)
        except MemberRemoved as removed:
            return NoAnswer(removed.finding).with_advice(removed.steps)
        if was_refused(data_dir):
            return NoAnswer(str(RunRefused(data_dir))).with_advice("follow the advice in its log")
    return None


def _may_start(data_dir: Path) -> bool:
    """Is this a member's data with its log, against which nothing is recorded?"""
    with suppress(StartupError):
        if (record := read_member(data_dir)) and not exists(data_dir / KEEP_NAME):
            has_log = record.began is Began.CACHE or exists(data_dir / RAFT_NAME)
            return has_log and not record.removed
    return False


def _compare(here: Machine) -> Step:
    text = "find the newest data, which changes nothing"
    return Step(text, here.kvshim("recover"), condition="if it cannot start")
