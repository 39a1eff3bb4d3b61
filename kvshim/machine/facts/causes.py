"""The problems of a node of `kvshim setup` that only a command can see, since it is sandboxed."""

import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

from kvshim.admin.status import Cause, NodeStatus, Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.base.advice import Step
from kvshim.base.errors import KvshimError
from kvshim.config.model import SetupFor
from kvshim.config.service_variables import is_node_of_setup, is_service_data_dir, service_setting
from kvshim.machine.facts import service_state, unfinished
from kvshim.machine.facts.replaced_clusters import awaited_clusters, note_in
from kvshim.machine.kubernetes import distributions
from kvshim.machine.kubernetes.distribution import UsedStore
from kvshim.machine.kubernetes.k3s.settings import K3sSettings
from kvshim.store.backend.member_file import MemberNote


def with_host_causes(
    status: NodeStatus, data_dir: Path, without: Collection[StatusCode] = ()
) -> NodeStatus:
    """The status of the node in `data_dir`, with the findings about its machine."""
    if os.geteuid() != 0 or not is_service_data_dir(data_dir):
        return status
    setup_for = service_setting("setup-for")
    kinds = (kind for kind in distributions.DISTRIBUTIONS if kind.value == setup_for)
    found = [cause for kind in kinds for cause in _causes(kind, status, data_dir)]
    found = [*_unfinished(status.view.member_id), *found]
    found += _not_joined(data_dir) if is_node_of_setup() else ()
    found = [cause for cause in found if cause.code not in without]
    if not found:
        return status
    order = list(Severity)
    causes = sorted([*status.health.causes, *found], key=lambda cause: order.index(cause.severity))
    healthy = status.health.healthy and all(cause.severity is Severity.INFO for cause in found)
    return replace(status, health=replace(status.health, healthy=healthy, causes=causes))


def _not_joined(data_dir: Path) -> Iterator[Cause]:
    """Only a note, since a server may never return, and a new one may have another address."""
    if not (awaited := awaited_clusters(data_dir)):
        return
    own, old = note_in(data_dir), max(awaited, key=lambda note: len(note.peers or ()))
    count = len(old.peers or ()) - len(own.peers or ())
    absent = sorted(_hosts(old) - _hosts(own))
    some_of = "" if len(absent) <= count else "one of " if count == 1 else f"{count} of "
    servers = "a server has" if count == 1 else f"{count} servers have"
    names = f": {some_of}{', '.join(absent)}" if absent else ""
    yield StatusCode.NOT_JOINED.cause(
        f"{servers} not joined since the restore{names}",
        [Step("print a join command for each that should return", "kvshim add-node")],
    )


def _hosts(note: MemberNote) -> set[str]:
    """Those of the other members."""
    return {urlsplit(urls[0]).hostname or "" for urls in (note.peers or {}).values() if urls}


def _unfinished(member_id: int) -> Iterator[Cause]:
    with suppress(OSError):
        if warning := unfinished.warning():
            yield StatusCode.UNFINISHED.cause(*warning, member_id)


def _causes(kind: SetupFor, status: NodeStatus, data_dir: Path) -> Iterator[Cause]:
    member_id = status.view.member_id
    with suppress(KvshimError, OSError):  # what cannot be read is unknown
        kubernetes = distributions.read(kind)
        if kubernetes.is_installed and kubernetes.store is UsedStore.OWN:
            yield StatusCode.OWN_STORE.cause(
                f"{kubernetes.name} on this machine uses a store of its own, so kvshim neither"
                " replicates nor backs up its cluster",
                [Step("print the steps to keep either cluster", "kvshim setup --dry-run")],
                member_id,
            )
        elif isinstance(kubernetes, K3sSettings):
            from kvshim.machine.facts.k3s_causes import k3s_causes  # slow to import

            yield from k3s_causes(kubernetes, status, data_dir)
    if service_state.has_systemd() and service_state.unit_property("UnitFileState") == "disabled":
        yield StatusCode.NOT_ENABLED.cause(
            "the kvshim service on this machine is disabled, so it will not start after a reboot",
            [Step("enable it", "systemctl enable kvshim")],
            member_id,
        )
