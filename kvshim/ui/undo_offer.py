"""Chooses the undo command for a change, and offers it only if the planner can carry it out."""

from __future__ import annotations

from typing import Final, NamedTuple

from kvshim.errors import KvshimError
from kvshim.inspection.inspector import Inspector, Target
from kvshim.inspection.periods import NOT_GIVEN, When
from kvshim.inspection.removals import Removal, Removals
from kvshim.inspection.source import Edit, Moment, Selection
from kvshim.inspection.undo import plan_undo
from kvshim.inspection.undo_scope import Scope
from kvshim.kubernetes.helm import record_status, recorded_in, release_of
from kvshim.kubernetes.keys import Name, make_key, parse_key
from kvshim.kubernetes.lifecycle import dependence_on, left_to_controller
from kvshim.kubernetes.noise import is_noise
from kvshim.kubernetes.values import Value

_KINDS: Final = {"namespaces": "namespace", "customresourcedefinitions": "definition"}


class Offer(NamedTuple):
    """The arguments of `kvshim undo`, or why there are none. The page has a text for each kind."""

    kind: str = ""
    arguments: tuple[str, ...] = ()
    manifests: int = 0
    obstacles: tuple[str, ...] = ()


def offer_undo(inspector: Inspector, edit: Edit) -> Offer:
    """Nothing for a creation or a status update. Raises `KvshimError`."""
    key, decode = edit.change.key, inspector.decoder.decode
    old, new = (decode(key, each) if each else None for each in (edit.before, edit.after))
    if old is None or is_noise(old, new):
        return Offer()
    name = parse_key(key, inspector.prefix)
    moment = Moment(edit.change.revision, edit.change.time_ms)
    kind, subject, revision = _choose(inspector, name, old, moment)
    if kind == "recreate" and left_to_controller(name, old.content, lambda _: None):
        return Offer(obstacles=("a controller manages it: undo the change of what it belongs to",))

    key = make_key(subject, inspector.prefix)
    scope, words = Scope((Target(subject, Selection.of_key(key), key),)), [str(subject)]
    if kind == "release" and (release := recorded_in(subject)):
        scope = Scope((), release=release)
        words = ["--release", release.name, "-n", release.namespace]
    try:
        plan = plan_undo(inspector, scope, When(revision=revision)).plan
    except KvshimError as error:
        return Offer(obstacles=(str(error),))
    if plan.problems:
        return Offer(obstacles=tuple(plan.problems))
    if kind == "earlier" and name in plan.left_out:
        return Offer(obstacles=(f"an undo of {subject} leaves it out: {plan.left_out[name]}",))
    if not plan.has_commands or (kind == "revert" and name not in plan.manifests):
        return Offer(obstacles=(f"an undo would not change {subject}", *plan.warnings))
    words += ["--revision", str(revision)] if revision else []
    return Offer(kind, tuple(words), len(plan.manifests))


def _choose(
    inspector: Inspector, name: Name, old: Value, moment: Moment
) -> tuple[str, Name, int | None]:
    """The kind of undo, what it names, and its revision; None leaves that to the planner.

    A change that was part of a removal is undone from the start of that removal.
    """
    namespace = Name("namespaces", "", name.namespace)
    first, is_last = _first_removal(inspector, name, old, moment)
    revision = (first.began if first else moment).revision - 1
    went_with_namespace = first is not None and first.name == namespace
    if name.namespace and not went_with_namespace and not _exists(inspector, namespace):
        # `kubectl delete -f` may have begun with other objects.
        near = _removals_up_to(inspector, first) if first else []
        return "earlier", namespace, min([revision, *(each.began.revision - 1 for each in near)])
    if first and not _exists(inspector, first.name):
        kind = "recreate" if first.name == name else _KINDS.get(first.name.resource, "owner")
        if recorded_in(first.name) and record_status(first.value.content) != "superseded":
            kind = "release"
        # For the last removal, the planner also names what was deleted shortly before it.
        return kind, first.name, None if is_last else revision
    is_refilled = first is not None and name.resource in _KINDS
    return "revert" if _exists(inspector, name) and not is_refilled else "recreate", name, revision


def _first_removal(
    inspector: Inspector, name: Name, value: Value, moment: Moment
) -> tuple[Removal | None, bool]:
    """The removal that led to a change, and whether none like it has followed.

    It is that of the object, or of its namespace, definition, Helm release or owner.
    """
    namespace = Name("namespaces", "", name.namespace)
    wholes = (name, namespace, Name("customresourcedefinitions", "", name.resource))
    release, source = release_of(name, value.content), inspector.source

    def contains_it(other: Name) -> bool:
        return other in wholes or (release is not None and recorded_in(other) == release)

    newest = source.reach().newest.revision
    since = list(Removals(inspector, contains_it).between(source, moment.revision - 1, newest))
    begun = [each for each in since if each.began.revision <= moment.revision]
    is_last = len(begun) == len(since)
    if [each.name for each in begun] == [name]:
        near = _removals_up_to(inspector, begun[0])
        begun += (each for each in near if dependence_on({each.name: each.value})(name, value))
    first = min(begun, key=lambda each: each.began.revision, default=None)
    if first and first.began.revision < moment.revision:
        return _first_removal(inspector, first.name, first.value, first.began)
    return first, is_last


def _removals_up_to(inspector: Inspector, last: Removal) -> list[Removal]:
    neighbours = Removals(inspector, lambda name: name.namespace == last.name.namespace)
    return neighbours.before(last.began, lambda _: True)


def _exists(inspector: Inspector, name: Name) -> bool:
    source, _, newest = inspector.locate(NOT_GIVEN)
    return source.state(newest.revision).get(make_key(name, inspector.prefix)) is not None
