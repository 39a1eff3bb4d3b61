"""Finds what fills a store, and who writes it.

A node runs this module as a child process, so that it never decodes an object itself. It reads a
`CulpritQuery` from stdin, and prints a list of `KeyGroup`, each as one line of JSON.
"""

import json
import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import lru_cache
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from kvshim.admin.space import CulpritQuery, KeyGroup, plain_name
from kvshim.base.errors import KvshimError
from kvshim.base.json_values import from_json, to_json
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes.diff import manager
from kvshim.inspection.kubernetes.keys import parse_key, resource_prefix
from kvshim.inspection.kubernetes.manifests import items
from kvshim.inspection.kubernetes.paths import lookup
from kvshim.inspection.noted_times import NotedTimes
from kvshim.inspection.source import KeyInfo, Selection, consistently
from kvshim.inspection.store_source import StoreSource
from kvshim.inspection.tally import Ages, KeyTally

GROUPS_SHOWN: Final = 3
PARTS_MAX: Final = 50_000
"""Of all groups' namespaces together. Further groups count as one."""
SAMPLED_OBJECTS: Final = 40
SAMPLED_EDITS: Final = 5
RECENT_CHANGES: Final = 5_000
NEARLY_ALL: Final = 0.9

_COMPACTOR_KEY: Final = b"compact_rev_key"
_RESOURCE_AND_NAMESPACE: Final = re.compile(r"[a-z][a-z0-9.-]{0,319}/([a-z0-9][a-z0-9-]{0,62})?")


class _Group(NamedTuple):
    prefix: bytes = b""
    resource: str = ""
    folder: str = ""


@dataclass(slots=True)
class _Count:
    live: KeyTally = field(default_factory=KeyTally)
    history: int = 0
    new: int = 0
    """The live bytes that were created while the store grew."""
    namespace_bytes: Counter[str] = field(default_factory=Counter)
    namespace_keys: Counter[str] = field(default_factory=Counter)

    @property
    def size(self) -> int:
        return self.live.size + self.history


def find_largest(query: CulpritQuery) -> list[KeyGroup]:
    """The largest groups, after any runaway. Raises `KvshimError`."""
    with closing(StoreSource(Path(query.store_path))) as store:
        return consistently(lambda: _Search(store, query).largest())


class _Search:
    """Reads the sizes of all keys at one revision, and a few values."""

    def __init__(self, store: StoreSource, query: CulpritQuery) -> None:
        self._store = store
        self._query = query
        inspector = Inspector(store)
        self._decoder = inspector.decoder
        self._prefixes = sorted({inspector.prefix, *inspector.prefixes}, key=len, reverse=True)
        reach = store.reach()
        self._revision = reach.newest.revision
        self._state = store.state(self._revision)
        times = NotedTimes(Path(query.store_path).parent)
        self._ages = Ages(self._state, self._decoder, times.time_of)
        self._blames_history = not query.is_forecast or reach.has(query.grown_since)
        self._counts: dict[_Group, _Count] = {}
        self._parts = 0

    def largest(self) -> list[KeyGroup]:
        self._count()
        counts, runaway = self._counts, self._runaway()
        groups = sorted(counts, key=lambda group: (group != runaway, -counts[group].size))
        return [
            replace(self._describe(group), is_runaway=group == runaway)
            for group in groups[:GROUPS_SHOWN]
        ]

    def _runaway(self) -> _Group | None:
        """The only group that has added over half of the growth.

        Two can, if the new objects of one only replace its old ones. Then it is unknown which.
        """
        grown = self._query.grown_share * sum(each.size for each in self._counts.values())
        if not grown:
            return None
        added = Counter({group: count.new for group, count in self._counts.items()})
        if self._blames_history:
            added.update({group: count.history for group, count in self._counts.items()})
            for key, size in self._store.old_versions(Selection(), self._query.grown_since):
                added[self._group(key)[0]] -= size
        explaining = [group for group, size in added.items() if 2 * size > grown]
        if len(explaining) != 1:
            return None
        (group,) = explaining
        lacking = grown / 2 - self._counts[group].new
        return group if lacking < 0 or self._rewritten_bytes(group) > lacking else None

    def _rewritten_bytes(self, group: _Group) -> int:
        """The growth in old versions of existing keys. Deleted ones say nothing about the rest."""

        @lru_cache(maxsize=PARTS_MAX)
        def counts(key: bytes) -> bool:
            return self._group(key)[0] == group and any(self._state.entries(Selection.of_key(key)))

        def replaced_up_to(revision: int) -> int:
            versions = self._store.old_versions(Selection(), revision)
            return sum(size for key, size in versions if counts(key))

        return replaced_up_to(self._revision) - replaced_up_to(self._query.grown_since)

    def _describe(self, group: _Group) -> KeyGroup:
        count = self._counts[group]
        live, history = count.live.size, count.history
        ((namespace, namespace_bytes),) = count.namespace_bytes.most_common(1)
        is_tenant = group.resource and len(self._prefixes) > 1
        found = KeyGroup(
            resource=group.resource,
            folder=group.folder,
            etcd_prefix=_plain(group.prefix or b"/") if is_tenant else "",
            keys=count.live.keys,
            live_bytes=live,
            history_bytes=history,
            is_history=self._blames_history and history > live,
            oldest_seconds=self._ages.seconds(count.live.oldest),
            newest_seconds=self._ages.seconds(count.live.newest),
            namespaces=len(count.namespace_bytes.keys() - {""}),
            namespace=namespace,
            namespace_keys=count.namespace_keys[namespace],
            is_spread=namespace_bytes < NEARLY_ALL * count.size,
            compactor_revision=self._compactor_revision(),
        )
        if not group.resource:
            return found
        if self._blames_history and history > count.new:
            rewriting = self._with_rewriter(group, found)
            # Objects that pile up have history too: each is updated a few times, also to delete it.
            if history > 3 * live or (rewriting.rewritten and 4 * history > live):
                return replace(rewriting, is_history=True)
        return self._with_creator(group, replace(found, is_history=False))

    def _count(self) -> None:
        for key, size in self._store.old_versions(Selection(), self._revision):
            count, _ = self._add(key, size)
            count.history += size
        for entry in self._state.entries(Selection()):
            count, namespace = self._add(entry.key, entry.size)
            count.live.add(entry)
            count.namespace_keys[namespace] += 1
            if entry.create_revision > self._query.grown_since:
                count.new += entry.size

    def _add(self, key: bytes, size: int) -> tuple[_Count, str]:
        group, namespace = self._group(key)
        count = self._counts.get(group)
        if count is None or namespace not in count.namespace_bytes:
            self._parts += 1
            if self._parts > PARTS_MAX:
                group, namespace = group if count else _Group(), ""
            count = self._counts.get(group) or self._counts.setdefault(group, _Count())
        count.namespace_bytes[namespace] += size
        return count, namespace

    def _group(self, key: bytes) -> tuple[_Group, str]:
        """With the key's namespace."""
        for prefix in self._prefixes:
            name = parse_key(key, prefix)
            if _RESOURCE_AND_NAMESPACE.fullmatch(f"{name.resource}/{name.namespace}"):
                return _Group(prefix, name.resource), name.namespace
        return _Group(folder=_plain(key[: key.find(b"/", 1) + 1])), ""

    def _compactor_revision(self) -> int | None:
        if (stored := self._state.get(_COMPACTOR_KEY)) is not None:
            return stored.mod_revision
        return 0 if any(group.resource for group in self._counts) else None

    def _with_rewriter(self, group: _Group, found: KeyGroup) -> KeyGroup:
        selection = _keys_of(group, found.namespace)
        changes = self._store.changes(selection, 0, self._revision)
        puts = list(islice((change for change in changes if not change.deleted), RECENT_CHANGES))
        written: Counter[bytes] = Counter()
        for put in puts:
            written[put.key] += put.size
        for key, size in written.most_common(1):
            if 2 * size > written.total():
                puts = [put for put in puts if put.key == key]
                found = replace(found, rewritten=plain_name(parse_key(key, group.prefix).name))
        decode, writers = self._decoder.decode, []
        for edit in self._store.edits(puts[:SAMPLED_EDITS]):
            old = None if edit.before is None else decode(edit.change.key, edit.before)
            writers.append(manager(old, decode(edit.change.key, edit.after or b"")))
        return replace(found, writer=_majority(writers))

    def _with_creator(self, group: _Group, found: KeyGroup) -> KeyGroup:
        """Of the new objects, if there are any: the old ones may be another program's."""
        new, creators, finalizers = self._counts[group].new, [], set[str]()
        since = self._query.grown_since if new else 0
        entries = (e for e in self._state.entries(_keys_of(group)) if e.create_revision > since)
        for entry in _sample(entries, new or found.live_bytes):
            stored = self._state.value(entry.revision, entry.sub)
            content = self._decoder.decode(entry.key, stored).content
            creators.append(_creator(content))
            finalizers.update(plain_name(str(f)) for f in items(content, "metadata", "finalizers"))
        return replace(found, writer=_majority(creators), finalizers=sorted(finalizers)[:8])


def _keys_of(group: _Group, namespace: str = "") -> Selection:
    return Selection.of_prefix(resource_prefix(group.resource, namespace, group.prefix))


def _sample(entries: Iterable[KeyInfo], total_bytes: int) -> Iterator[KeyInfo]:
    """Keys at even distances in bytes, so that small neighbours are rarely among them."""
    distance, passed = total_bytes / SAMPLED_OBJECTS, 0
    for entry in entries:
        passed += entry.size
        if passed >= distance:
            passed = 0
            yield entry


def _creator(content: object) -> str:
    """The first field manager of the object itself, rather than of its status; may be empty."""
    managers = (
        lookup(entry, ("manager",))
        for entry in items(content, "metadata", "managedFields")
        if not lookup(entry, ("subresource",))
    )
    return next((name for name in managers if isinstance(name, str)), "")


def _plain(name: bytes) -> str:
    return plain_name(name.decode(errors="replace"))


def _majority(names: Sequence[str]) -> str:
    return next((plain_name(name) for name in names if 2 * names.count(name) > len(names)), "")


def main() -> None:
    try:
        groups = find_largest(from_json(CulpritQuery, json.loads(sys.stdin.readline())))
    except KvshimError as error:
        sys.exit(str(error))
    sys.stdout.write(json.dumps([to_json(each) for each in groups]) + "\n")


if __name__ == "__main__":
    main()
