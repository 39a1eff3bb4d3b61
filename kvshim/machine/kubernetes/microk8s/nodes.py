"""Finds what `microk8s join` and `microk8s leave`, which know nothing of kvshim, left half done."""

import json
from collections.abc import Callable, Mapping, Sequence
from typing import Final
from urllib.parse import urlsplit

from kvshim.admin.status import MemberSummary
from kvshim.base.text import shell
from kvshim.config.own_host import is_own_host
from kvshim.config.url import is_local
from kvshim.machine.kubernetes.check_line import CheckLine, failed, ok, skipped
from kvshim.machine.kubernetes.microk8s.steps import MicroK8s
from kvshim.machine.kubernetes.steps import MigrationError
from raft.transport.resolver import is_numeric

LIST_NODES: Final = ("get", "nodes", "-o=json", "-l=node.kubernetes.io/microk8s-controlplane")


def addresses_by_node(listed: str) -> dict[str, list[str]]:
    """Parse kubectl's answer to `LIST_NODES`."""
    try:
        return {
            node["metadata"]["name"]: [
                entry["address"] for entry in node.get("status", {}).get("addresses", ())
            ]
            for node in json.loads(listed)["items"]
        }
    except ValueError, LookupError, TypeError:
        raise MigrationError("kubectl did not print a list of Nodes") from None


def check_nodes(
    nodes: Mapping[str, Sequence[str]],
    members: Sequence[MemberSummary],
    holds_lease: Callable[[str], bool],
) -> CheckLine:
    """`holds_lease` says whether the API server at an address is connected to kvshim."""
    if not nodes:
        return skipped("No Node has the label of MicroK8s' control plane.")
    lacking, placed = [], set()
    for name, addresses in nodes.items():
        own = {member.id for member in members if _runs_on(member, name, addresses)}
        placed |= own
        if not own and not any(map(holds_lease, addresses)):
            lacking.append(name)
    if not lacking:
        return ok(
            "Every control plane Node uses kvshim. If `microk8s kubectl get nodes` lacks a machine"
            " that ran `microk8s join`, run this check there."
        )
    names = ", ".join(lacking)
    if len(lacking) <= len(members) - len(placed):
        return skipped(
            f"Cannot tell whether kvshim runs on {names}, because members have other names and"
            " addresses: run this check there."
        )
    return failed(
        f"No kvshim member matches these control plane nodes, so their API servers cannot run:"
        f" {names}. For each, run `kvshim add-node` on a voter. On that node, run the printed"
        f" command with --install-service, and `systemctl restart {MicroK8s.unit}`. If a node is"
        " gone, run `microk8s kubectl delete node NAME` instead."
    )


def half_left(found: MicroK8s) -> CheckLine:
    """The result for a node whose `leave` emptied its Dqlite."""
    return failed(
        "`microk8s leave` seems to have run here. It only emptied Dqlite: this node still serves"
        " the cluster, so `microk8s reset` here would delete the cluster's objects. To remove the"
        f" node, follow {found.page}. To keep it:",
        shell("touch", found.cluster_lock),
    )


def _runs_on(member: MemberSummary, name: str, addresses: Sequence[str]) -> bool:
    if member.name.lower() == name:
        return True
    for url in map(urlsplit, member.peer_urls):
        if is_local(url.netloc):  # a sole member
            return any(is_numeric(address) and is_own_host(address) for address in addresses)
        if url.hostname in (name, *addresses):
            return True
    return False
