"""Describes what fills a store, and how to remove it. Pure.

A command that deletes objects lists them and asks first.
"""

from __future__ import annotations

from typing import Final

from kvshim.admin.space import Culprit, SpaceReport
from kvshim.base.text import format_size, shell

_NEVER_IN_BULK: Final = frozenset(
    {
        *("customresourcedefinitions", "namespaces", "nodes"),
        *("persistentvolumeclaims", "persistentvolumes"),
    }
)
"""Deleting one of these destroys more than kubectl lists."""

_REPLACEABLE: Final = frozenset({"certificatesigningrequests", "events", "pods"})

_MUCH_BYTES: Final = 128 << 20
_KUBECTL_MEMORY_FACTOR: Final = 8
_LIST_FILE: Final = "kvshim-runaway.yaml"
_TO_MANIFESTS: Final = (
    r'NF==5 && !/["\\]|>$/ {printf "---\n{apiVersion: %s, kind: %s, '
    r"""metadata: {namespace: \"%s\", name: \"%s\"}}\n",$1,$2,$3,$4}"""
)
"""Skips rows that end in `<none>`, and names with spaces or quotes, which only roles may have."""
_NO_FINALIZERS: Final = '{"metadata":{"finalizers":null}}'


def describe(culprit: Culprit) -> str:
    """A clause with the resource, its namespace, its count, and its writer."""
    what = culprit.resource or (f"keys under {culprit.folder}" if culprit.folder else "keys")
    if culprit.is_history:
        text = f"old versions of {what} ({culprit.keys:,} live) take "
        text += format_size(culprit.history_bytes)
        if culprit.rewritten:
            text += f", above all of {culprit.rewritten}"
        elif culprit.namespace:
            text += ", above all"
    else:
        text = f"{culprit.keys:,} {what} take {format_size(culprit.live_bytes)}"
        if culprit.namespace_keys < culprit.keys:
            text += f", {culprit.namespace_keys:,} of them"
    if culprit.namespace:
        text += f" in namespace {culprit.namespace}"
    return f"{text}, written by {culprit.writer}" if culprit.writer else text


def cure(space: SpaceReport, revision: int) -> str:
    """How to free space in a store that accepts the writes of a deletion."""
    culprit = space.culprit
    compact = compact_advice(revision)
    if culprit is None:
        return (
            f"run `kvshim du` on a node to see what takes the space; if it is history, {compact}; "
            "otherwise delete what you do not need"
        )
    if culprit.is_history and not space.is_compacted:
        return (
            f"automatic compaction is off: {compact}, and give every member "
            "--auto-compaction-retention=1h"
        )
    if culprit.is_history and culprit.compactor_revision is None:
        return f"{compact}, and lower --auto-compaction-retention"
    if culprit.is_history:
        return (
            f"{_stop(culprit)} if it is still writing; nothing needs deleting, since compaction "
            "frees the space within ten minutes"
        )
    if not culprit.resource:
        return (
            "find the large keys with `kvshim du --by key`, delete those that you do not need, and "
            "run `etcdctl compact` with the newest revision"
        )
    return "; ".join(deletion_steps(culprit))


def deletion_steps(culprit: Culprit | None) -> list[str]:
    """The steps of `cure` if Kubernetes objects pile up; otherwise empty."""
    if culprit is None or culprit.is_history or not culprit.resource:
        return []
    return [_stop(culprit), *_delete(culprit)]


def compact_advice(revision: int) -> str:
    """The command that drops all old versions of keys."""
    return f"run `etcdctl compact {revision or '<revision>'}` to discard old revisions"


def _stop(culprit: Culprit) -> str:
    if not culprit.writer:
        return "stop or fix the program that writes them"
    if culprit.writer.startswith(("kube-", "kubelet", "kubelite", "k3s")):  # it must keep running
        return f"fix the workload for which {culprit.writer} writes them"
    return f"stop or fix {culprit.writer}"


def _delete(culprit: Culprit) -> list[str]:
    objects = shell(culprit.resource, *_scope(culprit))
    if culprit.resource in _NEVER_IN_BULK:
        return [f"list them with `kubectl get {objects}`, and delete only those that hold no data"]
    if _includes_system_objects(culprit):
        return [
            f"list them with `kubectl get {objects}`, and delete only those that you recognize: "
            "Kubernetes needs some of them"
        ]
    steps = []
    listing = f"list them with `{_manifests(objects, 'uid')} > {_LIST_FILE}`"
    if culprit.live_bytes > _MUCH_BYTES:
        memory = format_size(_KUBECTL_MEMORY_FACTOR * culprit.live_bytes)
        steps.append(
            f"with less than {memory} of free memory for kubectl, follow "
            "docs/full-store.md#delete-with-little-memory"
        )
        listing = f"otherwise {listing}"
    steps.append(listing)
    steps.append(
        f"if they are not needed, run `kubectl delete -f {_LIST_FILE} --interactive --wait=false "
        "--ignore-not-found`, which shows them and asks first"
    )
    if culprit.finalizers and all(map(_is_third_party, culprit.finalizers)):
        deleted = _manifests(objects, "deletionTimestamp")
        steps.append(
            f"if no controller removes their finalizers ({', '.join(culprit.finalizers)}), skip "
            f"that cleanup for the deleted ones with `{deleted} | kubectl patch -f - --type=merge "
            f"-p {shell(_NO_FINALIZERS)}`"
        )
    return [*steps, "if space runs out or the list expires, repeat these commands after 30 s"]


def _includes_system_objects(culprit: Culprit) -> bool:
    """True if no label tells the runaway from Kubernetes' own roles, Secrets and the like."""
    if culprit.selector:
        return False
    is_built_in = "." not in culprit.resource
    is_needed = is_built_in and culprit.resource not in _REPLACEABLE
    return is_needed and culprit.namespace in ("", "kube-system")


def _manifests(objects: str, field: str) -> str:
    """A command that prints a minimal manifest for each object that has a field of metadata.

    `kubectl delete` with a selector would list a whole store in one response. `kubectl get` uses
    pages, which spares the API server, although kubectl holds them all.
    """
    columns = f":apiVersion,:kind,:metadata.namespace,:metadata.name,:metadata.{field}"
    return f"kubectl get {objects} -o custom-columns={columns} | awk {shell(_TO_MANIFESTS)}"


def _is_third_party(finalizer: str) -> bool:
    """Kubernetes' own finalizers protect data, and its controllers remove them."""
    domain = finalizer.partition("/")[0]
    return "." in domain and not domain.endswith(("kubernetes.io", "k8s.io"))


def _scope(culprit: Culprit) -> list[str]:
    """Kubernetes itself keeps objects of built-in resources, so only a label widens their scope."""
    flags = []
    may_widen = culprit.selector or "." in culprit.resource or culprit.resource == "events"
    if culprit.is_spread and may_widen:
        flags.append("--all-namespaces")
    elif culprit.namespace:
        flags.append(f"--namespace={culprit.namespace}")
    if culprit.selector:
        flags.append(f"--selector={culprit.selector}")
    if culprit.field_selector:
        flags.append(f"--field-selector={culprit.field_selector}")
    return flags
