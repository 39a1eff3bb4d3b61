"""SQL over the objects of one moment: the table `objects`, and the function `field`."""

import json
from array import array
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes.encryption import ENCRYPTED
from kvshim.inspection.kubernetes.keys import parse_key
from kvshim.inspection.kubernetes.paths import BadPath
from kvshim.inspection.kubernetes.values import Decoder
from kvshim.inspection.periods import When
from kvshim.inspection.source import Moment, Reach, Selection, State, consistently
from kvshim.store.backend.query_sandbox import Cell, Limits, QueryError, run_query

_INTEGERS: Final = range(-(1 << 63), 1 << 63)


@dataclass(frozen=True, slots=True)
class QueryResult:
    reach: Reach
    moment: Moment
    columns: tuple[str, ...]
    rows: list[tuple[Cell, ...]]
    warnings: tuple[str, ...]
    """Sentences on values for which `field` may have given NULL in place of their content."""


def query(inspector: Inspector, text: str, when: When, limits: Limits) -> QueryResult:
    """Raises `QueryError`, and other `KvshimError`."""

    prefix, decoder = inspector.prefix, inspector.decoder

    def run() -> QueryResult:
        source, reach, moment = inspector.locate(when)
        objects = _Objects(source.state(moment.revision), prefix, decoder)
        with inspector.progress("Running the query"):
            columns, rows = run_query(text, objects.rows(), objects.field, limits)
        return QueryResult(reach, moment, columns, rows, objects.warnings())

    return consistently(run)


class _Objects:
    """Values stay in the source. The column `object` is a number by which `field` fetches one.

    The number indexes a list here, and so cannot name an old version or pair a Secret's value with
    another key, which would unmask it.
    """

    def __init__(self, state: State, prefix: bytes, decoder: Decoder) -> None:
        self._state = state
        self._prefix = prefix
        self._decoder = decoder
        self._keys: list[bytes] = []
        self._revisions, self._subs = array("q"), array("i")
        self._number, self._value = -1, b""
        self._checked: set[tuple[str, bytes]] = set()
        self._warnings: dict[str, str] = {}

    def rows(self) -> Iterator[tuple[Cell, ...]]:
        """In the order of the table's columns."""
        for number, entry in enumerate(self._state.entries(Selection())):
            key, revision, sub, created, version, lease, size = entry
            self._keys.append(key)
            self._revisions.append(revision)
            self._subs.append(sub)
            resource, namespace, name = parse_key(key, self._prefix)
            text = key.decode(errors="backslashreplace")
            yield number, text, resource, namespace, name, revision, created, version, lease, size

    def field(self, number: Cell, path: Cell = "") -> Cell:
        if number is None or path is None:  # as in a LEFT JOIN without a match
            return None
        if not (isinstance(number, int) and 0 <= number < len(self._keys)):
            raise QueryError("the first argument of field() must be the column object")
        if not isinstance(path, str):
            raise QueryError("the second argument of field() must be a path, such as 'spec.type'")
        if number != self._number:
            self._value = self._state.value(self._revisions[number], self._subs[number])
            self._number = number
        key = self._keys[number]
        try:
            found = self._decoder.field(key, self._value, path)
        except BadPath as error:
            raise QueryError(str(error)) from None
        if found is None or isinstance(found, dict | list) or not path:
            self._check(key, self._value)
        return _cell(found)

    def warnings(self) -> tuple[str, ...]:
        return tuple(
            f"field() could not read all of {name}, and perhaps of others like it: {warning}."
            for warning, name in self._warnings.items()
        )

    def _check(self, key: bytes, value: bytes) -> None:
        """Note why an answer may be incomplete.

        Decoding a whole object takes ten times as long as reading a field. So this decodes one
        object of each resource and encryption key, which finds a missing key or newer types.
        """
        name = parse_key(key, self._prefix)
        cipher = b":".join(value[:300].split(b":")[:5]) if value.startswith(ENCRYPTED) else b""
        if (name.resource, cipher) not in self._checked:
            self._checked.add((name.resource, cipher))
            if warning := self._decoder.decode(key, value).warning:
                self._warnings.setdefault(warning, str(name))


def _cell(found: object) -> Cell:
    """A JSON value as SQLite's `json_extract` gives it."""
    if found is None or isinstance(found, float):
        return found
    if isinstance(found, int) and int(found) in _INTEGERS:
        return int(found)
    text = found if isinstance(found, str) else json.dumps(found, ensure_ascii=False)
    return text.encode(errors="backslashreplace").decode()  # JSON can hold lone surrogates
