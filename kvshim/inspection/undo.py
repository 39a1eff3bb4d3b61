"""Reads an incident for its plan: the selection, its dependents, and the deletions near it."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import lru_cache
from itertools import chain
from typing import Final

from kvshim.base.text import shell
from kvshim.inspection.inspector import BadName, Inspector, Target
from kvshim.inspection.kubernetes.helm import is_uninstalled, record_status, recorded_in
from kvshim.inspection.kubernetes.keys import Name, make_key, parse_key
from kvshim.inspection.kubernetes.kubectl import line
from kvshim.inspection.kubernetes.lifecycle import (
    CONTAINERS,
    dependence_on,
    dependents,
    has_finished,
    is_leaving,
    left_to_controller,
    may_be_work,
    outline_if_recreated,
    true_conditions,
)
from kvshim.inspection.kubernetes.manifests import is_terminating, items, without_idle_managers
from kvshim.inspection.kubernetes.paths import lookup
from kvshim.inspection.kubernetes.plan import KnownObjects, LeftOut, Plan
from kvshim.inspection.kubernetes.undo import Incident, name_list, plan_incident
from kvshim.inspection.kubernetes.values import Format, Value
from kvshim.inspection.kubernetes.volumes import rescue
from kvshim.inspection.periods import NOT_GIVEN, When
from kvshim.inspection.removals import Removal, Removals
from kvshim.inspection.source import (
    Moment,
    NotKept,
    Outdated,
    Reach,
    Selection,
    Source,
    State,
    consistently,
)
from kvshim.inspection.undo_moment import CHANGE, DELETION, OnsetSearch
from kvshim.inspection.undo_moment import CannotUndo as CannotUndo  # noqa: PLC0414 - raised here
from kvshim.inspection.undo_scope import Scope

_WITH_VOLUMES: Final = ("statefulsets", "persistentvolumeclaims")
"""Read even if they still exist, so that the plan names the claims that an owner will find."""
_OF_NO_APPLICATION: Final = (
    "namespaces",
    "nodes",
    "csinodes",
    "persistentvolumes",
    "volumeattachments",
    "certificatesigningrequests",
)


class Existing(Enum):
    """What happens to objects that the source still has."""

    LEAVE_OUT = auto()
    INCLUDE = auto()
    """For a snapshot or an old backup, whose newest state is not the cluster's."""


@dataclass(frozen=True, slots=True)
class Undo:
    scope: Scope
    reach: Reach
    moment: Moment
    before: str
    """What followed the moment, if it was not given: `its deletion` or `its last change`."""
    plan: Plan


def plan_undo(
    inspector: Inspector,
    selected: Scope | Target,
    when: When = NOT_GIVEN,
    existing: Existing = Existing.LEAVE_OUT,
) -> Undo:
    """How to return a selection and its dependents to a moment. Raises `KvshimError`.

    Without a moment, it is the one before the removal began, or before the last change that was not
    only to the status. The manifests show Secrets, whatever the inspector's decoder does.
    """
    scope = selected if isinstance(selected, Scope) else Scope((selected,))
    for name in scope.names:
        if name.name and not name.resource:
            raise BadName(
                f"{name} is not a Kubernetes object: to restore a key, write the output of"
                f" `kvshim show {shell(name, '--raw', '--revision', 'N')}` with etcdctl"
            )
        if name.resource == "ranges":
            raise BadName(f"only the API server writes {name}: undo the Service instead")
        if not (name.name or when.given or scope.labels or existing is Existing.INCLUDE):
            raise BadName(
                f"{name} is not a single object: add its name, or pass --at or --revision"
            )
    return consistently(lambda: _Planner(inspector, scope, existing).run(when))


class _Planner:
    """A source holds one state at a time, so the past is read in one go."""

    def __init__(self, inspector: Inspector, scope: Scope, existing: Existing) -> None:
        self._inspector = inspector
        self._scope = scope
        self._existing = existing
        self._prefix = inspector.prefix
        self._decoder = inspector.decoder.showing_secrets()
        self._nearest = inspector.store or inspector.source
        self._newest = self._nearest.reach().newest.revision
        self._absent: set[Name] = set()
        """Objects of the past that `_current` need not look for."""

    def run(self, when: When) -> Undo:
        scope, event = self._scope, ""
        if self._existing is Existing.LEAVE_OUT:
            self._refuse_during_deletion()
        gone = any(name.name and not self._present(name) for name in scope.names)
        if not when.given and (gone or self._existing is Existing.LEAVE_OUT):
            onset, event = OnsetSearch(self._inspector, scope, self._newest).find()
            when = When(revision=onset.revision - 1)
        source, reach, moment = self._inspector.locate(when)
        past = self._read_past(source, moment)
        cluster = self._cluster(source, moment, past)
        selected = [name for name, value in past.items() if scope.selects(name, value.content)]
        absent = [name for name in scope.names if name.name and name not in past]
        if scope.window is None and (absent or not selected):
            name = absent[0] if absent else scope
            words = absent or [each for each in scope.names if each.resource]
            problem = (
                f"{name} did not exist at {moment}: look for it with"
                f" `kvshim history {shell(words[0] if words else '-A')}`"
            )
            raise reach.error(CannotUndo, problem)
        incident = self._incident(source, moment, past, selected)
        plan = plan_incident(incident, cluster)
        self._report_doubts(plan, incident, past)
        if event != CHANGE and scope.window is None:
            self._report_nearby(plan, incident, source, moment, event)
        if not event and scope.window is None and LeftOut.CHANGED in plan.left_out.values():
            plan.notes.append(
                f"To revert changed objects too, pass --since-revision {moment.revision} instead of"
                " --at or --revision."
            )
        return Undo(scope, source.reach(), moment, event, plan)

    def _read_past(self, source: Source, moment: Moment) -> dict[Name, Value]:
        """What may be selected, and what may depend on that and is no longer the same object."""
        scope, past = self._scope, {}
        ranges = self._ranges(source, moment)
        created = {
            each.key: each.create_revision
            for keys in (ranges if self._existing is Existing.LEAVE_OUT else ())
            for each in self._now().entries(keys)
        }
        state = source.state(moment.revision)
        for entry in chain.from_iterable(map(state.entries, ranges)):
            name = parse_key(entry.key, self._prefix)
            if (entry.lease or name.resource in ("", "events")) and name not in scope.named:
                continue
            is_near = scope.is_near(name)
            is_gone = entry.key not in created or created[entry.key] > moment.revision
            if (
                (is_near and (is_gone or name.resource in _WITH_VOLUMES))
                or (scope.release and (is_near or is_gone))
                or (scope.covers(name) if scope.window is None else name in scope.window)
            ):
                value = self._decoder.decode(entry.key, state.value(entry.revision, entry.sub))
                if entry.key not in created:
                    self._absent.add(name)
                past[name] = self._pruned(name, value)
        return past

    def _pruned(self, name: Name, value: Value) -> Value:
        """Without what the plan does not need, since all of the past is in memory at once."""
        if value.format is not Format.OBJECT:
            return value
        content = without_idle_managers(value.content)
        if name in self._absent and name not in self._scope.named:
            content = outline_if_recreated(name, content)
        return replace(value, content=content)

    def _ranges(self, source: Source, moment: Moment) -> list[Selection]:
        """Where to look. The store's history is short and has no gaps, so it saves a full scan."""
        scope, keys = self._scope, Selection.of_prefix(self._prefix + b"/")
        is_wide = any(name.resource in ("", "namespaces") for name in scope.names) or scope.release
        if is_wide or source is not self._inspector.store or self._existing is Existing.INCLUDE:
            return [keys]
        deleted = {e.key for e in source.changes(keys, moment.revision, self._newest) if e.deleted}
        near = (key for key in sorted(deleted) if scope.is_near(parse_key(key, self._prefix)))
        targets = (*scope.targets, *map(self._inspector.select, _WITH_VOLUMES))
        return [*(each.selection for each in targets), *map(Selection.of_key, near)]

    def _cluster(self, source: Source, moment: Moment, past: Collection[Name]) -> KnownObjects:
        def read(state: State, resource: str) -> Iterator[tuple[Name, Value]]:
            keys = Selection.of_prefix(make_key(Name(resource, "", ""), self._prefix))
            for each in state.objects(keys):
                yield parse_key(each.key, self._prefix), self._decoder.decode(each.key, each.value)

        store, volumes = self._inspector.store, {}
        if any(name.resource == "persistentvolumeclaims" for name in past):
            volumes = dict(read(source.state(moment.revision), "persistentvolumes"))
        is_live = store is not None and store.is_of_node and self._existing is Existing.LEAVE_OUT
        present = lru_cache(maxsize=16)(self._present)  # each manifest asks for its APIService
        return KnownObjects(present, volumes, lambda: read(self._now(), "services"), is_live)

    def _incident(
        self, source: Source, moment: Moment, past: dict[Name, Value], selected: list[Name]
    ) -> Incident:
        scope = self._scope
        roots = [
            name
            for name in selected
            if not scope.exclusions_of(name)
            if scope.window is None or not self._current(name)
            if name.resource not in CONTAINERS
            or (name in scope.named and not scope.labels)
            or not self._current(name)
        ]
        owners = dependents(roots, past)
        objects = {name: past[name] for name in (*selected, *owners)}
        current = {name: now for name in objects if (now := self._current(name))}
        excluded = set(filter(scope.exclusions_of, objects))
        work = {
            name
            for name in filter(may_be_work, objects.keys() - current.keys())
            if name in scope.named or not left_to_controller(name, past[name].content, past.get)
        }
        closed = []
        for namespace in {Name("namespaces", "", each.namespace) for each in objects}:
            now, returns = self._present(namespace), namespace in objects.keys() - excluded
            if namespace.name and (is_terminating(now.content) if now else not returns):
                closed.append(namespace.name)
        return Incident(
            objects,
            current,
            moment.revision,
            owners,
            named=scope.named,
            reverted=scope.window or (),
            excluded=excluded,
            finished_later=set(self._finished_later(source, moment, work)) if work else (),
            reinstalled={name for name in objects if self._is_reinstalled(name, moment)},
            closed_namespaces=closed if self._existing is Existing.LEAVE_OUT else (),
        )

    def _is_reinstalled(self, name: Name, moment: Moment) -> bool:
        if not recorded_in(name):
            return False
        first = name._replace(name=f"{name.name.rpartition('.')[0]}.v1")
        stored = self._now().get(make_key(first, self._prefix))
        return stored is not None and stored.create_revision > moment.revision

    def _finished_later(
        self, source: Source, moment: Moment, work: Collection[Name]
    ) -> Iterator[Name]:
        """By the last version before each removal: a Pod also ends because it is deleted."""
        removals = Removals(self._inspector, work.__contains__)
        for name, _, value in removals.between(source, moment.revision, self._newest):
            if has_finished(name, value.content):
                yield name
        for name in work:
            if (now := self._present(name)) and has_finished(name, now.content):
                yield name

    def _report_doubts(self, plan: Plan, incident: Incident, past: dict[Name, Value]) -> None:
        scope = self._scope
        used = {
            each
            for name in (*incident.excluded, *(scope.window or ()))
            for each in scope.exclusions_of(name)
        }
        if unused := name_list(set(scope.excluded) - used):
            plan.warnings.insert(0, f"--exclude matches nothing in this undo: {unused}.")
        if scope.labels or scope.release or any("." in each.resource for each in incident.objects):
            plan.problems += (
                f"{name}, which may belong to it: {value.warning}"
                for name, value in past.items()
                if value.format is Format.ENCRYPTED and name not in incident.objects
                if scope.is_near(name) and not (scope.exclusions_of(name) or self._current(name))
            )

    def _report_nearby(
        self, plan: Plan, incident: Incident, source: Source, moment: Moment, event: str
    ) -> None:
        scope, objects = self._scope, incident.objects
        homes = {*scope.namespaces, *(name.namespace for name in objects)} - {""}

        def is_near(name: Name) -> bool:
            return not (name.namespace and homes) or name.namespace in homes

        leaving = [name for name, value in objects.items() if is_leaving(value.content)]

        def is_repeated(name: Name) -> bool:
            """Whether an earlier removal of it means that the plan has only its successor."""
            is_main = name.resource in (*CONTAINERS, "persistentvolumeclaims")
            return is_main and name in objects and name not in leaving

        def is_lacking(each: Removal) -> bool:
            is_absent = each.name not in objects or each.name in leaving
            return (is_absent or is_repeated(each.name)) and not scope.exclusions_of(each.name)

        def belongs(each: Removal) -> bool:
            return is_lacking(each) and (
                scope.selects(each.name, each.value.content) or is_dependent(each.name, each.value)
            )

        is_dependent = dependence_on({} if scope.labels else objects)
        near = []
        if event == DELETION:
            near = Removals(self._inspector, is_near).before(moment, is_lacking, leaving)
        timed = moment.time_ms is not None
        if earlier := {each.name: each.began.revision for each in near if belongs(each)}:
            span, names = "in the minute" if timed else "shortly", name_list(earlier)
            plan.warnings.append(
                f"Deleted {span} before, and so not included: {names}. To include them, pass"
                f" --revision {min(earlier.values()) - 1}."
            )
        if names := name_list(each for each in earlier if is_repeated(each)):
            plan.warnings.append(f"Deleted twice: {names}. This plan undoes only the second time.")
        beside = Removals(self._inspector, lambda name: is_near(name) and name not in objects)
        near += beside.after(source, moment, self._newest)
        if others := {each.name for each in near if self._is_removed(each.name)} - {
            *earlier,
            *objects,
        }:
            span = "within a minute of it" if timed else "around that revision"
            plan.notes.append(f"Deleted {span}, and not included: {name_list(others)}.")
        self._advise(plan, [each for each in near if each.name in others], homes, moment, event)

    def _advise(
        self, plan: Plan, others: list[Removal], homes: set[str], moment: Moment, event: str
    ) -> None:
        """The commands for nearby deletions, in case they were part of the incident."""
        neighbours, labels = [e for e in others if e.name.namespace in homes], self._scope.labels
        records = (e.name for e in neighbours if record_status(e.value.content) == "deployed")
        if release := next(filter(None, map(recorded_in, records)), None):
            words = shell("--release", release.name, "-n", release.namespace)
            plan.notes.append(f"To undo a `helm uninstall`, run `kvshim undo {words}`.")
            return
        if neighbours and event == DELETION and len(homes) == 1:
            revision = min(moment.revision, *(each.began.revision - 1 for each in neighbours))
            words = shell("-n", *homes, "--revision", revision)
            plan.notes.append(f"For all that the namespace lost, run `kvshim undo {words}`.")
        outside = {
            name: began.revision - 1
            for name, began, value in others
            if not name.namespace and name.resource not in _OF_NO_APPLICATION
            if not self._scope.exclusions_of(name) and (not labels or labels.matches(value.content))
        }
        if outside and homes and not any(each.namespace for each in self._scope.named):
            words = shell(*sorted(outside), "--revision", min(outside.values()))
            plan.warnings.append(
                "Objects outside any namespace were deleted too. If they belong to this"
                f" application, also run `kvshim undo {words}`."
            )

    def _refuse_during_deletion(self) -> None:
        """What is created in a terminating namespace is refused, or deleted with it."""
        scope = self._scope
        namespaces = [Name("namespaces", "", each) for each in sorted(scope.namespaces) if each]
        for name in (*namespaces, *sorted(scope.named)):
            value = self._present(name)
            if value is not None and is_terminating(value.content):
                blockers = name_list(self._blockers(name, value)) or "its controller"
                problem = (
                    f"{name} is still being deleted: wait until it is gone, and check its"
                    f" finalizers if it stays. It waits for {blockers}"
                )
                if commands := "; ".join(sorted(set(self._rescues(name, value)))):
                    problem = f"data is about to be deleted: first run `{commands}`. {problem}"
                raise CannotUndo(problem)
            if value is None and name in namespaces and name not in scope.names:
                raise CannotUndo(
                    f"there is no namespace {name.name}: create it, or bring it back with"
                    f" `kvshim undo {shell(name)}`"
                )

    def _rescues(self, name: Name, value: Value) -> Iterator[str]:
        """For the claims that go with a terminating object, or are terminating beside it."""
        doomed, is_dependent = {name: value}, dependence_on({name: value})
        for each in self._now().objects(self._inspector.select("persistentvolumeclaims").selection):
            claim = parse_key(each.key, self._prefix)
            if self._scope.is_near(claim):
                now = self._decoder.decode(each.key, each.value)
                if is_terminating(now.content) or is_dependent(claim, now):
                    doomed[claim] = now
        for claim, now in doomed.items():
            if command := rescue(claim, now, self._present):
                yield line(command)

    def _blockers(self, name: Name, value: Value) -> Iterator[str]:
        yield from (f"the finalizer {e}" for e in items(value.content, "metadata", "finalizers"))
        if name.resource not in CONTAINERS:
            return
        for condition in true_conditions(value.content):
            if str(lookup(condition, ("type",))).endswith("Failure"):
                yield f"the end of this error ({lookup(condition, ('message',))})"
        words = ("", name.name) if name.resource == "namespaces" else (name.name,)
        for each in self._now().objects(self._inspector.select(*words).selection):
            inside = parse_key(each.key, self._prefix)
            if inside != name and not each.lease:
                content = self._decoder.decode(each.key, each.value).content
                finalizers = name_list(items(content, "metadata", "finalizers"))
                yield f"{inside} ({finalizers})" if finalizers else str(inside)

    def _now(self) -> State:
        try:
            return self._nearest.state(self._newest)
        except NotKept as error:
            raise Outdated(f"{error}: try again") from None

    def _present(self, name: Name) -> Value | None:
        return self._inspector.object_in(self._now(), name)

    def _is_removed(self, name: Name) -> bool:
        now = self._present(name)
        return now is None or is_uninstalled(now.content)

    def _current(self, name: Name) -> Value | None:
        may_exist = self._existing is Existing.LEAVE_OUT and name not in self._absent
        return self._present(name) if may_exist else None
