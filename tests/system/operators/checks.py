"""The invariants after every step of an operator, compared with what clients and operators see.

`check` waits until every process serves or has ended, then verifies the cluster. Each violation is
a `Fault`. Called from the test's thread.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable
from typing import Any

import grpc

from kvshim.base.errors import KvshimError
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from tests.support.logs import require_no_traceback
from tests.support.messages import pattern, wording
from tests.support.waiting import wait_until
from tests.system.operators.machines import SERVICE_SECONDS_MAX, START_SECONDS_MAX, Fault, Site
from tests.system.operators.model import Disk, Machine
from tests.system.operators.service import WAITING, Service

CANNOT_WRITE = 3
"""The exit code of `kvshim status`."""

REMOVED = 4
"""The exit code of a member that knows of its removal."""

WAY_BACK = re.compile(
    pattern(
        "member add",
        "kvshim join",
        "kvshim import",
        "kvshim recover",
        wording("bootstrap.no_member_answers", reasons="http…"),
        wording("data_dir.foreign_file"),
        wording("data_dir.certificate_missing"),
        wording("data_dir.advice_put_log_back"),
        wording("data_dir.wal_lost"),
        wording("data_dir.store_without_log"),
        wording("data_dir.log_missing"),
        wording("data_dir.member_file_of_another"),
        wording("data_dir.files_of_two_members"),
        wording("data_dir.log_older_than_last_run"),
        wording("data_dir.store_missing"),
        wording("data_dir.files_do_not_match"),
        wording("data_dir.advice_rejoin"),
        wording("store.wal_of_another_file"),
        wording("certificate.files_mismatch"),
        wording("join.disk_may_be_unmounted"),
        wording("join.cluster_recovered"),
        wording("peer.removed_permanently"),
        wording("raft_log.committed_entries_lost"),
        wording("diagnosis.join_recovered_cluster"),
    )
)
"""A refusal must name one of these: something to do, or members that do not answer."""


def check(site: Site) -> None:
    """Raise `Fault` for the first violation."""
    for machine in site.cluster:
        if machine.runs:
            _wait_for_outcome(site, machine)
    site.update_members()
    site.watch_majority()
    if site.cluster.can_write:
        for machine in site.cluster.available:
            _require_writes(site, machine)
        for machine in site.cluster.available:
            _require_everything(site, machine)
    _require_honest_status(site)
    site.require_no_writes_without_majority()
    for service in site.services.values():
        require_no_traceback(service.log)


# -- the state of a process


def _wait_for_outcome(site: Site, machine: Machine) -> None:
    """Wait until the process serves, or says why it does not."""
    service = site.services[machine.name]

    def is_settled() -> bool:
        if not service.running:
            _judge_exit(site, machine)
            return True
        match machine.disk:
            case Disk.WHOLE:
                return service.status() is not None
            case Disk.RETIRED:
                return not _can_learn_of_removal(site, machine) and service.status() is not None
            case Disk.LACKING if not machine.has_forgotten:
                return _has_regained(site, machine)
        if service.status() is not None:
            raise Fault("begins anew", f"{machine.name} ({_state(machine)}) serves clients")
        return WAITING in service.output() and not site.cluster.can_write

    wait_until(
        is_settled,
        START_SECONDS_MAX if machine.disk is Disk.WHOLE else 2 * SERVICE_SECONDS_MAX,
        lambda: Fault(
            "undecided",
            f"{machine.name} ({_state(machine)}) neither serves all data nor says why not:"
            f" {service.tail()}",
        ),
    )


def _can_learn_of_removal(site: Site, machine: Machine) -> bool:
    """Can a removed member reach one that tells it? No member looks for a removed one."""
    urls = {site.services[member.name].peer_url for member in site.cluster.available}
    return site.cluster.can_write and not urls.isdisjoint(machine.knows)


def _judge_exit(site: Site, machine: Machine) -> None:
    """Judge a process that ended by itself: right without its data, and after a removal."""
    service = site.services[machine.name]
    assert service.process is not None
    code, sentence = service.process.returncode, service.error_message()
    machine.runs = False
    if machine.disk is Disk.WHOLE:
        raise Fault("ended", f"{machine.name} ended with {code}: {service.tail()}")
    if machine.disk is Disk.RETIRED and not machine.knows_removal:
        # The member was off when it was removed, and has just learned of it.
        machine.knows_removal = True
        if code == 0:
            return
        raise Fault("removed", f"{machine.name} was removed, and failed: {service.tail()}")
    if machine.disk is Disk.RETIRED and code != REMOVED:
        raise Fault("removed", f"{machine.name} was removed, and ended with {code}: {sentence}")
    if code == 0 or not sentence:
        raise Fault("silent", f"{machine.name} ended with {code}, and says: {sentence!r}")
    if not WAY_BACK.search(sentence):
        raise Fault("no way back", f"{machine.name} ({_state(machine)}) says only: {sentence}")
    for advised, right in (
        (r"member remove (\w+)", f"{machine.member_id:x}"),
        (r"--peer-urls=([^\s`]+)", service.peer_url),
    ):
        if (named := re.search(advised, sentence)) and named[1] != right:
            raise Fault("wrong way back", f"{named[1]} should be {right}: {sentence}")


def _has_regained(site: Site, machine: Machine) -> bool:
    """Does a member that lost its store have all data again, or will it with a majority?

    Its log is complete, so it votes. Without a leader it does not know which entries are committed.
    """
    service = site.services[machine.name]
    try:
        listed = site.clients.listed(service.target, serializable=True)
    except grpc.RpcError:
        return False
    is_ready = service.page("/readyz")[0] == 200
    if site.record.missing(listed, machine.held):
        if is_ready:
            raise Fault("lost", f"{machine.name} ({_state(machine)}) is ready, {len(listed)} keys")
        if site.cluster.can_write:
            return False
    machine.disk, machine.lacks = Disk.WHOLE, ""
    return True


def _state(machine: Machine) -> str:
    return f"lacks {machine.lacks}" if machine.lacks else machine.disk.value


# -- clients


def _require_writes(site: Site, machine: Machine) -> None:
    """Check that a client of this member can write soon."""
    target = site.services[machine.name].target
    errors = [""]

    def put() -> bool:
        try:
            site.record.promised(site.clients.put(target, site.record.new_key()))
        except grpc.RpcError as error:
            errors.append(f"{error.code().name}: {error.details()}")
            return False
        return True

    wait_until(
        put,
        SERVICE_SECONDS_MAX,
        lambda: Fault("no writes", f"a majority is alive, but by {machine.name}: {errors[-1]}"),
    )


def _require_everything(site: Site, machine: Machine) -> None:
    """Check that all acknowledged writes are there: at once by linearizable reads, soon on disk."""
    target = site.services[machine.name].target
    keys = site.record.keys()
    for serializable in (False, True):
        lost = site.record.missing(site.clients.listed(target, serializable=serializable), keys)
        deadline = time.monotonic() + SERVICE_SECONDS_MAX
        while serializable and lost and time.monotonic() < deadline:
            lost = site.record.missing(site.clients.listed(target, serializable=True), keys)
        if lost:
            raise Fault("lost", f"{machine.name} lacks {len(lost)} of {len(keys)}, as {lost[0]}")
    machine.held = keys


def _require_honest_status(site: Site) -> None:
    """Check on every machine that `kvshim status` agrees with what clients see.

    One machine runs the command. The others are asked by the command's socket, which is faster.
    """
    ask = _ask_by_command
    for machine in site.cluster:
        if machine.serves:
            _require_agreement(site, machine, ask)
            ask = _ask_by_socket


def _ask_by_command(service: Service) -> tuple[int, dict[str, Any]]:
    """The exit code and the output."""
    done = service.kvshim("status", "-o", "json")
    return done.returncode, json.loads(done.stdout or "{}")


def _ask_by_socket(service: Service) -> tuple[int, dict[str, Any]]:
    try:
        found = AdminClient(service.data_dir / SOCKET_NAME).call_json("status")
    except KvshimError:
        return 1, {}
    return 0 if found["can_write"] else CANNOT_WRITE, found


def _require_agreement(
    site: Site, machine: Machine, ask: Callable[[Service], tuple[int, dict[str, Any]]]
) -> None:
    differs = ""

    def agrees() -> bool:
        nonlocal differs
        code, found = ask(site.services[machine.name])
        tolerated = found.get("quorum", {}).get("failures_tolerated")
        site.update_members()  # roles change automatically where nodes joined
        wanted = (0 if site.cluster.can_write else CANNOT_WRITE, site.cluster.failures_tolerated)
        differs = (
            f"on {machine.name}: exit code {code}, not {wanted[0]}; {tolerated} may fail, not"
            f" {wanted[1]}; {found.get('causes')}"
        )
        return (code, tolerated) == wanted

    wait_until(agrees, SERVICE_SECONDS_MAX, lambda: Fault("status", differs))
