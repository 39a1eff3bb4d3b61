"""Admin calls that change a cluster. Their errors include the cause from the diagnosis.

A change that no majority can commit is refused before it is proposed, so the operator knows that
nothing was changed. Event loop.
"""

import asyncio
from collections.abc import Iterable
from typing import Final

from kvshim.admin.calls import (
    ADD_NODE,
    REMOVE_NODE,
    REPAIR,
    AddNodeReply,
    AddNodeRequest,
    AdminHandler,
    CallNeeds,
    MemberRequest,
    RemoveNodeReply,
    RolesRequest,
)
from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.machine import Machine
from kvshim.advice.member_steps import MemberReplacement
from kvshim.base.errors import Code, KvshimError, RequestError, Unhealthy
from kvshim.base.text import name_or_id
from kvshim.base.types import HEALTH_SECONDS
from kvshim.cluster.joining.admission import AdmissionRefused, find_member
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.operator.status import ClusterStatus

_CLUSTER_ERRORS: Final = frozenset({Code.UNAVAILABLE, Code.DATA_LOSS, Code.RESOURCE_EXHAUSTED})
"""Codes of errors whose reason is the state of the cluster, not the request."""


def with_causes(handlers: Iterable[AdminHandler], causes: ClusterStatus) -> list[AdminHandler]:
    """The same handlers; those that change the cluster name the cause when they fail."""
    return [
        each if each.call.needs is CallNeeds.NOTHING else _explained(each, causes)
        for each in handlers
    ]


def _explained(handler: AdminHandler, causes: ClusterStatus) -> AdminHandler:
    async def answer(request: object) -> object:
        only_reads = request == RolesRequest()
        proposes = handler.call.needs is CallNeeds.OWN_LOG
        cause = None if only_reads else await causes.obstacle(proposes=proposes)
        if cause is not None and not _is_cured_by(handler, cause):
            raise KvshimError(f"nothing was changed: {cause.text}").with_advice(cause.plan)
        try:
            return await handler.answer(request)
        except RequestError as error:
            if error.code not in _CLUSTER_ERRORS:
                raise
            found = await causes.worst_cause()
            failure = error.message.removeprefix("etcdserver: ")
            if found is None:
                raise KvshimError(f"{failure}: run `kvshim status` for details") from None
            raise KvshimError(f"{failure}: {found.text}").with_advice(found.plan) from None

    return handler.call.answered_by(answer)


def _is_cured_by(handler: AdminHandler, cause: Cause) -> bool:
    """A write that waits for a damaged store holds up all reads too."""
    return handler.call is REPAIR and cause.code == StatusCode.STORE_DAMAGED


def handlers_without_ca(registry: MemberRegistry, here: Machine) -> list[AdminHandler]:
    """The calls of `Admission.admin_handlers`, for a cluster without a CA of its own."""

    async def add_node(request: AddNodeRequest) -> AddNodeReply:
        if request.replace:
            old = find_member(registry.members, request.replace)
            there = here.other(name_or_id(old.name, old.id))
            replacement = MemberReplacement(old.id, old.name, there, here)
            raise AdmissionRefused(
                "this cluster was bootstrapped with peer flags, so it does not use join tokens"
            ).with_advice([there.stop(), *replacement.by_etcdctl(old.peer_urls)])
        if here.pod:
            raise AdmissionRefused(
                "new pods join by themselves: raise replicas in the chart's values"
            )
        if here.is_auto:
            raise AdmissionRefused(
                "new nodes join by themselves: start them with a longer --initial-cluster"
            )
        raise AdmissionRefused(
            "this cluster was bootstrapped with peer flags such as --initial-cluster, so it does "
            "not use join tokens: run `etcdctl member add NAME --peer-urls=URL`, and start the new "
            "node with the flags that it prints"
        )

    async def remove_node(request: MemberRequest) -> RemoveNodeReply:
        member = find_member(registry.members, request.member)
        try:
            await registry.remove(member.id)
        except Unhealthy:  # etcd's rule does not count members that have only just connected
            await asyncio.sleep(HEALTH_SECONDS)
            await registry.remove(member.id)
        return RemoveNodeReply(member.id, member.name)

    return [ADD_NODE.answered_by(add_node), REMOVE_NODE.answered_by(remove_node)]
