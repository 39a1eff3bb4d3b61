"""How two versions of a value differ, and which program made the change. None means absent."""

import json
import operator
from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any, Final

from kvshim.base.text import printable
from kvshim.inspection.kubernetes.line_diff import hunks
from kvshim.inspection.kubernetes.masking import HIDDEN, Hidden
from kvshim.inspection.kubernetes.paths import Path, format_path, lookup
from kvshim.inspection.kubernetes.render import as_text, to_yaml
from kvshim.inspection.kubernetes.values import Format, Value

_BOOKKEEPING: Final = ("resourceVersion", "managedFields", "generation")
_LAST_APPLIED: Final = (
    "metadata",
    "annotations",
    "kubectl.kubernetes.io/last-applied-configuration",
)
"""It repeats the other changes."""
_ITEM_KEYS: Final = ("name", "type", "uid", "ip", "key")
"""Fields that identify an item of a list, so that an insertion does not change all later ones."""
_SHOWN_CHARACTERS: Final = 60


class Absent(Enum):
    ABSENT = "absent"


ABSENT: Final = Absent.ABSENT


@dataclass(frozen=True, slots=True)
class FieldChange:
    steps: Path
    old: Any
    new: Any

    @property
    def path(self) -> str:
        return format_path(self.steps)


def changes(old: Value | None, new: Value | None) -> list[FieldChange]:
    """The changed paths, without the API server's bookkeeping. What people set comes first."""
    return sorted(_compare((), _content(old), _content(new)), key=_rank)


def summary(
    old: Value | None, new: Value | None, lines_max: int = 1, known: list[FieldChange] | None = None
) -> str:
    """A printable line for each of the first changes, such as `spec.replicas: 2 -> 3 (+1 more)`.

    `known` is the result of `changes`, if the caller has it.
    """
    if new is None:
        return "deleted"
    if old is None:
        return "created"
    if Format.ENCRYPTED in (old.format, new.format):
        return "changed (encrypted)"
    if Format.BYTES in (old.format, new.format):
        same = old.content == new.content
        return "unchanged" if same else f"changed ({old.size} -> {new.size} bytes)"
    found = known or changes(old, new)
    if not found:
        if old.digest == new.digest:
            return "unchanged"
        if old.warning or new.warning:
            return "changed in fields that kvshim does not know"
        same = old.content == new.content
        return "only formatting changed" if same else "only bookkeeping changed"
    first = found[0]
    if first.steps == ("metadata", "deletionTimestamp") and first.old is ABSENT:
        return "deletion began"
    found = [each for each in found if each.steps != _LAST_APPLIED] or found
    lines = (f"{each.path}: " * bool(each.steps) + _describe(each) for each in found[:lines_max])
    more = f" (+{len(found) - lines_max} more)" if len(found) > lines_max else ""
    return "\n".join(map(printable, lines)) + more


def unified(old: Value | None, new: Value | None) -> list[str]:
    """The printable lines of a unified diff, without file names. Empty if nothing changed."""
    before, after = _content(old), _content(new)
    known: dict[str, str] = {}
    return list(hunks(_lines(old, before, known), _lines(new, _mark_hidden(before, after), known)))


def manager(old: Value | None, new: Value | None, known: list[FieldChange] | None = None) -> str:
    """The field manager that made the change, or "" if the object does not tell.

    A write makes its manager the owner of the fields that it sets. The entry of a manager that
    loses a field changes too, so a changed entry proves nothing. Removals mostly leave no name.
    """
    entries = _managed_fields(new)
    if new is None or not entries:
        return ""
    if old is None:
        owners = entries
    elif old.format is not Format.OBJECT:
        return ""
    else:
        earlier = [_stamp(entry) for entry in _managed_fields(old)]
        stamped = [entry for entry in entries if _stamp(entry) not in earlier]
        owning = (_owners(entries, new.content, change) for change in known or changes(old, new))
        owners = next(filter(None, owning), [])
        owners = [entry for entry in owners if entry in stamped] or owners or stamped
    names = {str(entry.get("manager", "")) for entry in owners}
    return names.pop() if len(names) == 1 else ""


def _content(value: Value | None) -> object:
    if value is None:
        return ABSENT
    if value.format is not Format.OBJECT or "metadata" not in value.content:
        return value.content
    metadata = value.content["metadata"]
    kept = {name: each for name, each in metadata.items() if name not in _BOOKKEEPING}
    return {**value.content, "metadata": kept}


def _compare(path: Path, old: object, new: object) -> Iterator[FieldChange]:
    if isinstance(old, dict) and isinstance(new, dict):
        for name in {**new, **old}:
            before, after = old.get(name, ABSENT), new.get(name, ABSENT)
            if before is not after and not _is_same(before, after):
                yield from _compare((*path, name), before, after)
    elif isinstance(old, list) and isinstance(new, list):
        for index, before, after in _pair_items(old, new):
            if before is not after and not _is_same(before, after):
                yield from _compare((*path, index), before, after)
    elif isinstance(old, Hidden) and isinstance(new, Hidden):
        if old.digest != new.digest:
            yield FieldChange(path, old, new)
    elif old != new or isinstance(old, bool) != isinstance(new, bool):
        yield FieldChange(path, old, new)


def _is_same(old: object, new: object) -> bool:
    """Certainly, and without a walk in Python. To `==`, True is 1, and hidden values are equal."""
    if old != new:
        return False
    if type(old) is type(new) is str:
        return True
    if type(old) is type(new) is list and all(map(operator.is_, old, new, strict=True)):
        return True
    return (text := repr(old)) == repr(new) and HIDDEN not in text


def _pair_items(old: list[Any], new: list[Any]) -> Iterator[tuple[int, object, object]]:
    """Items that belong together, with their index in `new`, or in `old` if they were removed."""
    for key in _ITEM_KEYS:
        if len(before := _by_key(old, key)) != len(old):
            continue
        if len(after := _by_key(new, key)) != len(new):
            continue
        if [name for name in before if name in after] != [name for name in after if name in before]:
            break  # reordered, which only a comparison by position shows
        yield from ((i, before.get(name, ABSENT), new[i]) for i, name in enumerate(after))
        yield from ((i, old[i], ABSENT) for i, name in enumerate(before) if name not in after)
        return
    for i in range(max(len(old), len(new))):
        yield i, old[i] if i < len(old) else ABSENT, new[i] if i < len(new) else ABSENT


def _by_key(items: list[Any], key: str) -> dict[str, Any]:
    maps = (item for item in items if isinstance(item, dict))
    return {name: item for item in maps if isinstance(name := item.get(key), str)}


def _rank(change: FieldChange) -> tuple[int, bool]:
    """The start of a deletion; then the spec or data, labels and the like, and the status."""
    if change.steps == ("metadata", "deletionTimestamp"):
        return -1, False
    section = {("metadata",): 1, ("status",): 2}.get(change.steps[:1], 0)  # type: ignore[arg-type]
    return section, change.path.endswith(("Time", "Timestamp", "observedGeneration"))


def _describe(change: FieldChange) -> str:
    if change.new is ABSENT:
        return "removed"
    if change.old is ABSENT:
        return f"added {_shorten(_text(change.new))}"
    if isinstance(change.new, Hidden):
        return "changed (hidden)"
    old, new = _text(change.old), _text(change.new)
    if old == new:  # the number 1 and the string "1"
        old, new = json.dumps(change.old), json.dumps(change.new)
    start = 0
    if max(len(old), len(new)) > _SHOWN_CHARACTERS:
        start = max(0, _common_start(old, new) - _SHOWN_CHARACTERS // 3)
    return f"{_shorten(old, start)} -> {_shorten(new, start)}"


def _text(content: object) -> str:
    if isinstance(content, str) and content:
        return content
    return json.dumps(content, ensure_ascii=False)


def _shorten(text: str, start: int = 0) -> str:
    end = start + _SHOWN_CHARACTERS
    return "..." * bool(start) + text[start:end] + "..." * (len(text) > end)


def _common_start(old: str, new: str) -> int:
    differing = (i for i, (a, b) in enumerate(zip(old, new, strict=False)) if a != b)
    return next(differing, min(len(old), len(new)))


def _mark_hidden(old: object, new: object) -> object:
    """`new`, in which changed hidden values differ from the old ones as text too."""
    if isinstance(old, dict) and isinstance(new, dict):
        return {name: _mark_hidden(old.get(name), each) for name, each in new.items()}
    if isinstance(old, Hidden) and isinstance(new, Hidden) and old.digest != new.digest:
        return "(hidden, changed)"
    return new


def _lines(value: Value | None, content: object, known: dict[str, str]) -> list[str]:
    """Writing YAML is most of a diff's cost, so both sides share their equal top-level fields."""
    if not (content and isinstance(content, dict)):
        return as_text(replace(value, content=content)).split("\n")[:-1] if value else []
    fields = {json.dumps(each): each for each in sorted(content.items())}
    known |= {text: to_yaml(dict([fields[text]])) for text in fields.keys() - known}
    return "".join(known[text] for text in fields).split("\n")[:-1]


def _managed_fields(value: Value | None) -> list[dict[str, Any]]:
    entries = lookup(value and value.content, ("metadata", "managedFields"))
    return [each for each in entries if isinstance(each, dict)] if isinstance(entries, list) else []


def _stamp(entry: dict[str, Any]) -> list[object]:
    return [entry.get(name) for name in ("manager", "operation", "subresource", "time")]


def _owners(
    entries: list[dict[str, Any]], content: object, change: FieldChange
) -> list[dict[str, Any]]:
    """The entries that own the changed field most closely."""
    depths = [_owned_depth(entry.get("fieldsV1"), content, change) for entry in entries]
    deepest = max(depths)
    return [entry for entry, depth in zip(entries, depths, strict=True) if depth == deepest > 0]


def _owned_depth(fields: object, content: object, change: FieldChange) -> int:
    """How many steps of the path a set of fields owns; 0 if it does not own the change."""
    for depth, step in enumerate(change.steps):
        if not isinstance(fields, dict):
            return 0
        if not fields:  # it owns all of a list or a struct; or it once created an empty map
            return depth if change.new is not ABSENT or isinstance(content, list) else 0
        content = lookup(content, (step,))
        if isinstance(step, str):
            fields = fields.get(f"f:{step}")
        else:
            fields = next((each for key, each in fields.items() if _selects(key, content)), None)
    return len(change.steps) if fields is not None and change.new is not ABSENT else 0


def _selects(key: str, item: object) -> bool:
    """Whether `k:{"name":"web"}` or `v:"value"` in a set of fields means this item of a list."""
    try:
        wanted = json.loads(key[2:])
    except ValueError, RecursionError:
        return False
    if key.startswith("k:") and isinstance(wanted, dict) and isinstance(item, dict):
        return all(item.get(name) == each for name, each in wanted.items())
    return key.startswith("v:") and bool(wanted == item)
