"""Plans the undo of a period: of the differences that `comparison` finds between its ends."""

from dataclasses import replace
from typing import Final

from kvshim.inspection.comparison import NetChange, Outcome, net_changes
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes.helm import as_failed, record_status, recorded_in
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.lifecycle import is_default_account, left_to_controller, uid_of
from kvshim.inspection.kubernetes.manifests import is_terminating
from kvshim.inspection.kubernetes.noise import ALLOCATIONS, is_noise
from kvshim.inspection.kubernetes.paths import lookup
from kvshim.inspection.kubernetes.plan import KnownObjects, LeftOut, Objects, Plan
from kvshim.inspection.kubernetes.restoring import revert
from kvshim.inspection.kubernetes.undo import differs, name_list
from kvshim.inspection.kubernetes.values import Format, Value
from kvshim.inspection.periods import When, Window
from kvshim.inspection.source import Reach, consistently
from kvshim.inspection.undo import CannotUndo, Undo, plan_undo
from kvshim.inspection.undo_scope import Scope

_BINDINGS: Final = {
    "persistentvolumes": ("spec", "claimRef", "uid"),
    "persistentvolumeclaims": ("spec", "volumeName"),
    "pods": ("spec", "nodeName"),
}
"""Reverting these would be refused, or would take a volume from its claim."""
_HOLD_DATA: Final = (
    *("persistentvolumeclaims", "persistentvolumes", "namespaces", "customresourcedefinitions"),
)


def plan_window(inspector: Inspector, scope: Scope, since: When, until: When) -> Undo:
    """How to revert the changes after `since`, through `until`. Raises `KvshimError`.

    The inspector must show Secrets, since hidden values look alike.
    """
    return consistently(lambda: _plan(inspector, scope, since, until))


def _plan(inspector: Inspector, scope: Scope, since: When, until: When) -> Undo:
    source, reach, window = inspector.window(since, inspector.locate(until)[2], 0)
    _refuse_gaps(window, reach)
    changes = [
        each
        for each in net_changes(inspector, source, scope, window)
        if each.name.resource not in ("", *ALLOCATIONS) and not is_noise(each.old, each.new)
    ]
    present = inspector.present()
    later = _changed_later([c for c in changes if not scope.exclusions_of(c.name)], present)
    left_out: dict[Name, LeftOut] = {}
    for change in changes:
        name = change.name
        if name in later and not (change.old and name in scope.named):
            left_out[name] = LeftOut.CHANGED_LATER
        elif change.outcome is Outcome.CREATED and (now := present(name)):
            excluded = LeftOut.EXCLUDED if scope.exclusions_of(name) else None
            managed = left_to_controller(name, now.content, present)
            left_out[name] = excluded or managed or LeftOut.CREATED
        elif change.outcome is Outcome.MODIFIED and _was_bound(change):
            left_out[name] = LeftOut.RECREATED

    undone = [
        c.name
        for c in changes
        if c.old is None or c.name not in left_out
        if c.old is None or any(scope.selects(c.name, e.content) for e in (c.old, c.new) if e)
    ]
    scope = replace(scope, window=frozenset(undone))
    undo = plan_undo(inspector, scope, When(revision=window.after.revision))
    plan = undo.plan
    plan.left_out |= {name: why for name, why in left_out.items() if name not in plan.manifests}
    plan.problems += (
        f"{c.name}, which may belong to it: {c.old.warning}"
        for c in changes
        if c.old and c.old.format is Format.ENCRYPTED and c.outcome is Outcome.MODIFIED
        if not (scope.selects(c.name, None) or scope.exclusions_of(c.name) or c.name in left_out)
    )
    _retire_records(plan, inspector.present())
    _report_created(plan)
    if names := name_list(later & plan.manifests.keys()):
        plan.warnings.append(f"This also reverts changes after {window.through} to {names}.")
    plan.problems += (
        f"{each.name}: it changed again after {window.through}; name it to revert that too, or"
        " pass it in --exclude"
        for each in changes
        if each.old and plan.left_out.get(each.name) is LeftOut.CHANGED_LATER
    )
    return replace(undo, before=f"the changes through {window.through}")


def _refuse_gaps(window: Window, reach: Reach) -> None:
    unknown = [f"up to {window.after}"] if window.is_clipped else []
    unknown += (f"from {last} to {first}" for last, first in window.gaps)
    if unknown:
        start = window.gaps[-1][1] if window.gaps else window.after
        problem = (
            f"cannot undo this period, since the changes {' and '.join(unknown)} are not known:"
            f" pass --since-revision {start.revision} to undo only the later ones"
        )
        raise reach.error(CannotUndo, problem)


def _changed_later(changes: list[NetChange], present: Objects) -> set[Name]:
    """It compares with the present, so a gap after the period hides nothing."""
    later = set()
    for change in changes:
        name, old, new = change.name, change.old, change.new
        now, known = present(name), new or old
        assert known is not None
        if now is None:
            is_expected = old is None or new is None or is_terminating(new.content)
        else:
            is_untouched = new and uid_of(new.content) == uid_of(now.content) and _same(new, now)
            is_expected = bool(is_untouched or (old and _same(old, now)))
        is_edited = old and new and is_default_account(name)
        if not is_expected and (is_edited or not left_to_controller(name, known.content, present)):
            later.add(name)
    # After another upgrade, an old record must not become the deployed one again.
    releases = set(filter(None, map(recorded_in, later)))
    return later | {each.name for each in changes if recorded_in(each.name) in releases}


def _same(old: Value, now: Value) -> bool:
    return old.digest == now.digest or is_noise(old, now) or not differs(old, now)


def _was_bound(change: NetChange) -> bool:
    path, old, new = _BINDINGS.get(change.name.resource), change.old, change.new
    return bool(path and old and new and lookup(old.content, path) != lookup(new.content, path))


def _report_created(plan: Plan) -> None:
    created = [name for name, reason in plan.left_out.items() if reason is LeftOut.CREATED]
    if names := name_list(created):
        plan.warnings.append(
            f"Created in this period, and not deleted by undo: {names}. Delete those that you do"
            " not want."
        )
    if names := name_list(each for each in created if each.resource in _HOLD_DATA):
        plan.warnings.append(f"Deleting these may also delete the data in them: {names}.")


def _retire_records(plan: Plan, present: Objects) -> None:
    """An upgrade starts from the newest record, or from the deployed one if the newest failed."""
    restored = {recorded_in(n) for n, m in plan.manifests.items() if record_status(m) == "deployed"}
    skipped, current = [], []
    for name, reason in list(plan.left_out.items()):
        if reason is not LeftOut.CREATED or not recorded_in(name) or not (now := present(name)):
            continue
        status = record_status(now.content)
        is_undone = status == "deployed" and recorded_in(name) in restored
        if is_undone and (failed := as_failed(now.content)):
            revert(plan, name, replace(now, content=failed), now, KnownObjects(present))
        if name in plan.manifests:
            plan.reasons[name] = "the undone revision, marked as failed"
            del plan.left_out[name]
        if name in plan.manifests or status in ("failed", "superseded"):
            skipped.append(name)
        else:
            current.append(name)
    if current:
        names = name_list(skipped + current)
        plan.warnings.append(
            f"Helm takes the undone revision for the current one until you delete {names}."
        )
    elif names := name_list(skipped):
        plan.notes.append(
            "The next `helm upgrade` starts from the restored revision. Until then, Helm's other"
            f" commands use the failed one, unless you delete {names}."
        )
