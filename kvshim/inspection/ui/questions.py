"""Answers the page's questions about many keys: sizes, activity and changes. Worker's thread."""

import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

from kvshim.base.json_values import JsonObject
from kvshim.inspection.activity import activity
from kvshim.inspection.history import HistoryQuery
from kvshim.inspection.inspector import BadName, Inspector, Target
from kvshim.inspection.kubernetes.keys import Name, parse_key, resource_prefix
from kvshim.inspection.periods import NOT_GIVEN, When
from kvshim.inspection.source import Selection, consistently
from kvshim.inspection.ui.change_list import ChangeList
from kvshim.inspection.ui.parameters import Parameters, key_parameter
from kvshim.inspection.ui.shapes import label, reach_json, window_json
from kvshim.inspection.usage import By, Order, Usage, UsageQuery, usage

USAGE_ROWS: Final = 200
CHANGES_MAX: Final = 800
_BUCKETS: Final = 120
_NAMESPACE_OPTION: Final = re.compile(
    r"(?<!\S)(?:(?:-n|--namespace)[\s=]+(\S+)|(?:-a|--all-namespaces)(?!\S))"
)
"""As kubectl takes it, in lower case."""


class _Word(NamedTuple):
    """A word of a search. One such as `deploy/web` also has a resource, and the rest."""

    text: str
    resource: str = ""
    rest: str = ""

    def matches(self, name: Name, key: bytes) -> bool:
        if self.text.startswith("/") and key.decode(errors="replace").lower().startswith(self.text):
            return True
        if self.resource and name.resource == self.resource:
            return self.rest in f"{name.namespace}/{name.name}".lower()
        return self.text in str(name).lower()


class Questions:
    """`require_wanted` is called for each key of a search, and raises to end it."""

    def __init__(self, inspector: Inspector, require_wanted: Callable[[], None]) -> None:
        self._inspector = inspector
        self._require_wanted = require_wanted

    def usage(self, asked: Parameters) -> JsonObject:
        by = asked.choice("by", By.RESOURCE)
        when = asked.when()
        query = UsageQuery(
            self._target(asked), by, Order.SIZE, USAGE_ROWS, when, self._since(asked, when)
        )
        report = usage(self._inspector, query)
        written = report.rows
        if sum(each.writes for each in written) < report.total.writes:
            when = When(revision=report.window.through.revision)
            written = usage(self._inspector, replace(query, order=Order.WRITES, when=when)).rows
        busiest = sorted((each for each in written if each.writes), key=lambda each: -each.writes)
        return {
            "biggest": [_usage_json(each) for each in report.rows],
            "busiest": [_usage_json(each) for each in busiest],
            "total": _usage_json(report.total),
            "groups": report.groups,
            "knows_old_sizes": report.knows_old_sizes,
            "window": window_json(report.window),
        }

    def reach(self, _asked: Parameters) -> JsonObject:
        reach = self._inspector.source.reach()
        return reach_json(replace(reach, notes=(*reach.notes, *self._inspector.prefix_notes())))

    def activity(self, asked: Parameters) -> JsonObject:
        found = activity(
            self._inspector, self._history_query(asked), _BUCKETS, self._require_wanted
        )
        return {
            "by_time": found.by_time,
            "start": found.start,
            "end": found.end,
            "changes": found.changes,
            "deletions": found.deletions,
            "has_status": found.has_status,
            "window": window_json(found.window),
        }

    def changes(self, asked: Parameters) -> JsonObject:
        limit = asked.number("limit", CHANGES_MAX) or CHANGES_MAX
        query = replace(self._history_query(asked), until=asked.when())
        folds = asked.flag("fold") and not query.target.name.resource
        return consistently(lambda: ChangeList(self._inspector, query, folds=folds).read(limit))

    def _history_query(self, asked: Parameters) -> HistoryQuery:
        return HistoryQuery(
            self._target(asked),
            self._since(asked, NOT_GIVEN),
            only_deletions=asked.flag("deleted"),
            with_routine=asked.flag("routine"),
            without_status=asked.flag("quiet"),
        )

    def _since(self, asked: Parameters, end: When) -> When:
        """After the revision `after`, or `span` seconds before `end`. By default, everything."""
        after, span = asked.number("after"), asked.number("span")
        if after or not span or (end_ms := self._inspector.locate(end)[2].time_ms) is None:
            return When(revision=after or 1)
        return When(time_ms=max(end_ms - span * 1000, 0), is_default=True)

    def _target(self, asked: Parameters) -> Target:
        """One key; or a namespace, a resource or folder, and words that all occur in the name."""
        inspector, prefix = self._inspector, self._inspector.prefix
        if key := asked.key():
            return Target(parse_key(key, prefix), Selection.of_key(key), key)
        resource, namespace = asked.text("resource"), asked.text("namespace")
        search = asked.text("q").lower()
        if option := _NAMESPACE_OPTION.search(search):
            namespace, search = option[1] or namespace, _NAMESPACE_OPTION.sub("", search)
        words = [self._word(each) for each in search.split()]
        within = inspector.select("", namespace).selection
        keys, is_folder = within.keys, resource.endswith("/")
        if is_folder:
            keys = inspector.select_prefix(resource).selection.keys
        elif resource:
            keys = Selection.of_prefix(resource_prefix(resource, prefix=prefix)).keys

        def accepts(key: bytes) -> bool:
            self._require_wanted()
            if within.accepts is not None and not within.accepts(key):
                return False
            if not words and not is_folder:
                return True
            name = parse_key(key, prefix)
            is_outside = is_folder and name.resource
            return not is_outside and all(word.matches(name, key) for word in words)

        named = resource or max((word.resource for word in words), default="")
        return Target(Name(named, namespace, ""), Selection(keys, accepts))

    def _word(self, text: str) -> _Word:
        first, slash, rest = text.partition("/")
        if first and slash:
            with suppress(BadName):
                return _Word(text, self._inspector.select(first).name.resource, rest)
        return _Word(text)


def _usage_json(row: Usage) -> JsonObject:
    return {
        "name": label(row.name),
        "key": key_parameter(row.key) if row.key else None,
        "keys": row.keys,
        "size": row.size,
        "old_size": row.old_size,
        "writes": row.writes,
        "most_written": label(row.most_written),
    }
