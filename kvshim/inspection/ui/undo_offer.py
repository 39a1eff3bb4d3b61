"""Chooses the undo command for a change, and offers it only if the planner can carry it out."""

from typing import Final, NamedTuple

from kvshim.base.errors import KvshimError
from kvshim.base.text import shell
from kvshim.inspection.history import is_status_update
from kvshim.inspection.inspector import Inspector, Target
from kvshim.inspection.kubernetes.helm import is_uninstalled, record_status, recorded_in, release_of
from kvshim.inspection.kubernetes.keys import Name, make_key, parse_key
from kvshim.inspection.kubernetes.lifecycle import (
    dependence_on,
    is_leaving,
    left_to_controller,
    uid_of,
)
from kvshim.inspection.kubernetes.noise import ALLOCATIONS, ROUTINE_RESOURCES
from kvshim.inspection.kubernetes.values import Value
from kvshim.inspection.periods import When
from kvshim.inspection.removals import Removal, Removals
from kvshim.inspection.source import Edit, Moment, Selection
from kvshim.inspection.undo import Undo, plan_undo
from kvshim.inspection.undo_scope import Scope
from kvshim.inspection.undo_window import plan_window

_KINDS: Final = {"namespaces": "namespace", "customresourcedefinitions": "definition"}


class Offer(NamedTuple):
    """The arguments of `kvshim undo`, or why there are none. The page has a text for each kind."""

    kind: str = ""
    arguments: tuple[str, ...] = ()
    manifests: int = 0
    obstacles: tuple[str, ...] = ()


def may_have_undo(inspector: Inspector, edit: Edit) -> bool:
    """False for a creation, a status update, and a key that is not Kubernetes'."""
    resource = parse_key(edit.change.key, inspector.prefix).resource
    return bool(resource and edit.before) and not is_status_update(inspector, edit)


def offer_undo(inspector: Inspector, edit: Edit) -> Offer:
    """For a change that `may_have_undo`. Raises `KvshimError`."""
    assert edit.before is not None
    key, moment = edit.change.key, Moment(edit.change.revision, edit.change.time_ms)
    name, old = parse_key(key, inspector.prefix), inspector.decoder.decode(key, edit.before)
    kind, subject, revision = _choose(inspector, name, old, moment)
    if obstacle := _managed_elsewhere(inspector, kind, name, old, edit):
        return Offer(obstacles=(obstacle,))
    try:
        undo, words = _plan(inspector, kind, subject, revision)
    except KvshimError as error:
        return Offer(obstacles=(str(error),))
    plan, title = undo.plan, f"an undo of {undo.scope} to revision {undo.moment.revision}"
    if plan.problems:
        result = "would write only the other objects" if plan.manifests else "would fail"
        return Offer(obstacles=(*plan.problems, f"{title} {result}"))
    if kind == "earlier" and name in plan.left_out:
        return Offer(obstacles=(f"{title} leaves it out: {plan.left_out[name]}",))
    if not plan.has_commands or (kind in ("revert", "replace") and name not in plan.manifests):
        return Offer(obstacles=(f"{title} would not change it", *plan.warnings))
    if kind == "recreate" and edit.after:
        is_removal = is_leaving(inspector.decoder.decode(key, edit.after).content)
        kind = kind if is_removal else "older"
    return Offer(kind, tuple(words), len(plan.manifests))


def _managed_elsewhere(inspector: Inspector, kind: str, name: Name, old: Value, edit: Edit) -> str:
    """Why the object should not be undone alone; or empty."""
    if kind not in ("revert", "replace", "recreate"):
        return ""
    if release := recorded_in(name):
        # Not `helm rollback`: it creates a deleted claim again, which can give an empty disk.
        undo = f"kvshim undo {shell('--release', release.name, '-n', release.namespace)}"
        advice = f"undo an upgrade with {undo} --since TIME"
        if before := _before_upgrade(inspector, edit):
            advice = f"undo this and later upgrades with `{undo} --since-revision {before}`"
        return f"this is Helm's record of a release: {advice}"
    if name.resource == "serviceaccounts" and kind != "recreate":
        return ""  # a controller creates `default`, but users change it
    is_record = name.resource in (*ROUTINE_RESOURCES, *ALLOCATIONS)
    if is_record or left_to_controller(name, old.content, inspector.present()):
        return "a controller manages it: undo the change of what it belongs to"
    return ""


def _before_upgrade(inspector: Inspector, edit: Edit) -> int | None:
    """The revision before the upgrade that edited a record. It begins by creating the next one."""
    stem, source = edit.change.key.rstrip(b"0123456789"), inspector.source
    keys = Selection(Selection.of_prefix(stem).keys, lambda key: key[len(stem) :].isdigit())
    changes = source.changes(keys, source.reach().oldest.revision, edit.change.revision)
    first = None if edit.change.deleted else next((each for each in changes if each.created), None)
    return first.revision - 1 if first and first.key != stem + b"1" else None


def _plan(
    inspector: Inspector, kind: str, subject: Name, revision: int | None
) -> tuple[Undo, list[str]]:
    """The plan, and the arguments with which `kvshim undo` makes it."""
    key, when = make_key(subject, inspector.prefix), When(revision=revision)
    scope, words = Scope((Target(subject, Selection.of_key(key), key),)), [str(subject)]
    if kind == "revert" and subject.resource in _KINDS and revision:
        # --revision would also bring back all that the namespace or definition has lost since.
        words += ["--since-revision", str(revision), "--until-revision", str(revision + 1)]
        return plan_window(inspector, scope, when, When(revision=revision + 1)), words
    if kind == "release" and (release := recorded_in(subject)):
        scope = Scope((), release=release)
        words = ["--release", release.name, "-n", release.namespace]
    words += ["--revision", str(revision)] if revision else []
    return plan_undo(inspector, scope, when), words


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
    now = inspector.present()(name)
    if now is None or (first and name.resource in _KINDS):
        return "recreate", name, revision
    return "revert" if uid_of(now.content) == uid_of(old.content) else "replace", name, revision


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
    """The record that `helm uninstall --keep-history` leaves does not count."""
    now = inspector.present()(name)
    return now is not None and not is_uninstalled(now.content)
