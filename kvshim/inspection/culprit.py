"""Finds what fills a store, and who writes it.

A node runs this module as a child process, so that it never decodes an object itself. It reads a
`CulpritQuery` from stdin, and prints a `Culprit` or nothing, each as one line of JSON.
"""

from __future__ import annotations

import json
import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from kvshim.admin.space import Culprit, CulpritQuery, plain_name
from kvshim.base.errors import KvshimError
from kvshim.base.json_values import from_json, to_json
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes.diff import manager
from kvshim.inspection.kubernetes.keys import parse_key, resource_prefix
from kvshim.inspection.kubernetes.traits import Traits, traits_of
from kvshim.inspection.source import KeyInfo, Selection, consistently
from kvshim.inspection.store_source import StoreSource

GROUPS_MAX: Final = 50_000
SAMPLED_OBJECTS: Final = 40
SAMPLED_EDITS: Final = 5
RECENT_CHANGES: Final = 5_000
NEARLY_ALL: Final = 0.9

_COMPACTOR_KEY: Final = b"compact_rev_key"
_RESOURCE_AND_NAMESPACE: Final = re.compile(r"[a-z][a-z0-9.-]{0,319}/([a-z0-9][a-z0-9-]{0,62})?")


class _Group(NamedTuple):
    resource: str = ""
    folder: str = ""
    namespace: str = ""


@dataclass(slots=True)
class _Tally:
    keys: int = 0
    live: int = 0
    history: int = 0
    new: int = 0
    """The part of `live` that was created while the store grew."""


def find_culprit(query: CulpritQuery) -> Culprit | None:
    """None for an empty store. Raises `KvshimError`."""
    with closing(StoreSource(Path(query.store_path))) as store:
        return consistently(lambda: _Search(store, query).culprit())


class _Search:
    """Reads the sizes of all keys at one revision, and a few values."""

    def __init__(self, store: StoreSource, query: CulpritQuery) -> None:
        self._store = store
        self._query = query
        self._inspector = Inspector(store)
        self._prefix = self._inspector.prefix
        reach = store.reach()
        self._revision = reach.newest.revision
        self._state = store.state(self._revision)
        self._blames_history = not query.is_forecast or reach.has(query.grown_since)

    def culprit(self) -> Culprit | None:
        tallies = self._count()
        if not tallies:
            return None
        weights = self._weights(tallies)
        worst, total = _heaviest(weights)
        parts = {g: tally for g, tally in tallies.items() if g._replace(namespace="") == worst}
        largest = max(parts, key=weights.__getitem__)
        live = sum(part.live for part in parts.values())
        history = sum(part.history for part in parts.values())
        culprit = Culprit(
            resource=worst.resource,
            folder=worst.folder,
            keys=sum(part.keys for part in parts.values()),
            live_bytes=live,
            history_bytes=history,
            is_history=self._blames_history and history > live,
            namespace=largest.namespace,
            namespace_keys=parts[largest].keys,
            is_spread=weights[largest] < NEARLY_ALL * total,
            compactor_revision=self._compactor_revision(tallies),
        )
        if not culprit.resource:
            return culprit
        if self._blames_history and history > sum(part.new for part in parts.values()):
            rewriting = self._with_rewriter(culprit)
            # Objects that pile up have history too: each is updated a few times, also to delete it.
            if history > 3 * live or (rewriting.rewritten and 4 * history > live):
                return replace(rewriting, is_history=True)
        sampled_bytes = live if culprit.is_spread else parts[largest].live
        return self._with_traits(replace(culprit, is_history=False), sampled_bytes)

    def _weights(self, tallies: Mapping[_Group, _Tally]) -> Mapping[_Group, int]:
        """Each group's growth, or its size if no resource explains a quarter of the store's."""
        growth = {
            group: tally.new + (tally.history if self._blames_history else 0)
            for group, tally in tallies.items()
        }
        if 4 * _heaviest(growth)[1] > self._query.grown_bytes:
            return growth
        return {group: tally.live + tally.history for group, tally in tallies.items()}

    def _count(self) -> dict[_Group, _Tally]:
        tallies: dict[_Group, _Tally] = {}

        def tally_of(key: bytes) -> _Tally:
            group = self._group(key)
            if group not in tallies and len(tallies) >= GROUPS_MAX:
                group = _Group()
            return tallies.get(group) or tallies.setdefault(group, _Tally())

        for key, size in self._store.old_versions(Selection(), self._revision):
            tally_of(key).history += size
        for entry in self._state.entries(Selection()):
            tally = tally_of(entry.key)
            tally.keys += 1
            tally.live += entry.size
            if entry.create_revision > self._query.grown_since:
                tally.new += entry.size
        return tallies

    def _group(self, key: bytes) -> _Group:
        name = parse_key(key, self._prefix)
        if _RESOURCE_AND_NAMESPACE.fullmatch(f"{name.resource}/{name.namespace}"):
            return _Group(name.resource, "", name.namespace)
        return _Group(folder=plain_name(key[: key.find(b"/", 1) + 1].decode(errors="replace")))

    def _compactor_revision(self, groups: Iterable[_Group]) -> int | None:
        if (stored := self._state.get(_COMPACTOR_KEY)) is not None:
            return stored.mod_revision
        return 0 if any(group.resource for group in groups) else None

    def _selection(self, resource: str, namespace: str) -> Selection:
        return Selection.of_prefix(resource_prefix(resource, namespace, self._prefix))

    def _with_rewriter(self, culprit: Culprit) -> Culprit:
        selection = self._selection(culprit.resource, culprit.namespace)
        changes = self._store.changes(selection, 0, self._revision)
        puts = list(islice((change for change in changes if not change.deleted), RECENT_CHANGES))
        written: Counter[bytes] = Counter()
        for put in puts:
            written[put.key] += put.size
        for key, size in written.most_common(1):
            if 2 * size > written.total():
                puts = [put for put in puts if put.key == key]
                culprit = replace(culprit, rewritten=plain_name(parse_key(key, self._prefix).name))
        decode, writers = self._inspector.decoder.decode, []
        for edit in self._store.edits(puts[:SAMPLED_EDITS]):
            old = None if edit.before is None else decode(edit.change.key, edit.before)
            writers.append(manager(old, decode(edit.change.key, edit.after or b"")))
        return replace(culprit, writer=_majority(writers))

    def _with_traits(self, culprit: Culprit, live_bytes: int) -> Culprit:
        namespace = "" if culprit.is_spread else culprit.namespace
        sample: list[Traits] = []
        for entry in self._sample(self._selection(culprit.resource, namespace), live_bytes):
            stored = self._state.value(entry.revision, entry.sub)
            value = self._inspector.decoder.decode(entry.key, stored)
            sample.append(traits_of(culprit.resource, value.content))
        finalizers = {plain_name(name) for traits in sample for name in traits.finalizers}
        return replace(
            culprit,
            writer=_majority([traits.creator for traits in sample]),
            selector=_shared([traits.labels for traits in sample]),
            field_selector=_shared([traits.fields for traits in sample]),
            finalizers=sorted(finalizers)[:8],
        )

    def _sample(self, selection: Selection, total_bytes: int) -> Iterator[KeyInfo]:
        """Keys at even distances in bytes, so that small neighbours are rarely among them."""
        distance, passed = total_bytes / SAMPLED_OBJECTS, 0
        for entry in self._state.entries(selection):
            passed += entry.size
            if passed >= distance:
                passed = 0
                yield entry


def _heaviest(weights: Mapping[_Group, int]) -> tuple[_Group, int]:
    """A resource or folder, and its weight in all namespaces."""
    totals: Counter[_Group] = Counter()
    for group, weight in weights.items():
        totals[group._replace(namespace="")] += weight
    return totals.most_common(1)[0]


def _majority(names: Sequence[str]) -> str:
    return next((plain_name(name) for name in names if 2 * names.count(name) > len(names)), "")


def _shared(terms: Sequence[Sequence[str]]) -> str:
    """A selector of at most three terms that nearly all objects have, the rarest first."""
    counts = Counter(term for own in terms for term in own)
    shared = sorted((n, term) for term, n in counts.items() if n >= NEARLY_ALL * len(terms))
    return ",".join(term for _, term in shared[:3])


def main() -> None:
    try:
        culprit = find_culprit(from_json(CulpritQuery, json.loads(sys.stdin.readline())))
    except KvshimError as error:
        sys.exit(str(error))
    if culprit is not None:
        sys.stdout.write(json.dumps(to_json(culprit)) + "\n")


if __name__ == "__main__":
    main()
