"""Converts reports, which are dataclasses, to and from JSON values. Pure.

The other side may run an older or a newer version. So `from_json` ignores unknown keys, and gives a
missing key its field's default: a field that is added after a release needs a default.

A field holds `str`, `int`, `float`, `bool`, a `NewType` or `Literal` of these, an enum, a
dataclass, `X | None`, `Sequence[X]`, `tuple[X, ...]`, `list[X]` or `Mapping[str, X]`. Types are
read from annotations, so a report cannot be defined in a module that mypyc compiles.
"""

import dataclasses
from collections.abc import Mapping, Sequence
from contextlib import suppress
from enum import Enum
from functools import cache
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    NamedTuple,
    TypeAliasType,
    Union,
    cast,
    get_args,
    get_origin,
    get_type_hints,
)

type JsonObject = dict[str, Any]


OMIT_NONE: Final = object()
"""`name: Annotated[X | None, OMIT_NONE] = None` omits the key, instead of writing `null`."""

HEX: Final = object()
"""`name: Annotated[int, HEX]` is an id: in JSON it is hexadecimal, and 0 is the empty string."""

INLINE: Final = object()
"""`name: Annotated[X, INLINE]` puts the keys of the dataclass `X` into the outer object."""

LOCAL: Final = object()
"""`name: Annotated[X, LOCAL] = default` has no key: its value stays in this process."""


@dataclasses.dataclass(frozen=True, slots=True)
class Key:
    """`name: Annotated[X, Key("other")]` gives a field a different key in JSON."""

    name: str


class _Field(NamedTuple):
    name: str
    key: str
    kind: Any
    required: bool
    marks: Sequence[object]


def to_json(report: object) -> JsonObject:
    """A dataclass as a JSON object, with its keys in the order of the fields."""
    kind: type = type(report)
    result: JsonObject = {}
    for field in _fields(kind):
        value = getattr(report, field.name)
        if INLINE in field.marks:
            result |= to_json(value)
        elif value is not None and HEX in field.marks:
            result[field.key] = f"{value:x}" if value else ""
        elif value is not None or OMIT_NONE not in field.marks:
            result[field.key] = _encode(value)
    return result


def from_json[T](kind: type[T], value: object) -> T:
    """The dataclass `kind` from a JSON object.

    Raises `ValueError`, which names the key, if a value has the wrong type, or if a key without a
    default is missing.
    """
    return cast("T", _decode(kind, value, ""))


@cache
def _fields(kind: type) -> Sequence[_Field]:
    hints = get_type_hints(kind, include_extras=True)
    fields = []
    for field in dataclasses.fields(kind):
        hint = hints[field.name]
        hint, *marks = get_args(hint) if get_origin(hint) is Annotated else (hint,)
        if LOCAL in marks:
            continue
        key = next((mark.name for mark in marks if isinstance(mark, Key)), field.name)
        required = field.default is field.default_factory is dataclasses.MISSING
        fields.append(_Field(field.name, key, hint, required, marks))
    return fields


def _encode(value: object) -> object:
    if isinstance(value, Enum):
        return value.value
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, Mapping):
        return {key: _encode(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_encode(each) for each in value]
    return to_json(value)


def _decode(kind: Any, value: object, path: str) -> object:  # noqa: ANN401
    origin, arguments = get_origin(kind), get_args(kind)
    if isinstance(kind, TypeAliasType):
        return _decode(kind.__value__, value, path)
    if hasattr(kind, "__supertype__"):  # a NewType
        return _decode(kind.__supertype__, value, path)
    if origin in (Union, UnionType):
        (other,) = (each for each in arguments if each is not NoneType)
        return None if value is None else _decode(other, value, path)
    if origin in (Sequence, tuple, list) and isinstance(value, list):
        items = [_decode(arguments[0], each, path) for each in value]
        return items if origin is list else tuple(items)
    if origin in (Mapping, dict) and isinstance(value, dict):
        return {key: _decode(arguments[1], each, path) for key, each in value.items()}
    if origin is Literal and value in arguments:
        return value
    if origin is None:
        if type(value) is kind or (kind is float and type(value) is int):
            return value
        if dataclasses.is_dataclass(kind) and isinstance(value, dict):
            return _decode_object(cast("type", kind), value, path)
        if issubclass(kind, Enum) and value in [each.value for each in kind]:
            return kind(value)
    raise ValueError(f"invalid value for {path}" if path else "not a JSON object")


def _decode_object(kind: type, value: JsonObject, path: str) -> object:
    values: dict[str, object] = {}
    for field in _fields(kind):
        inner = f"{path}.{field.key}" if path else field.key
        if INLINE in field.marks:
            if field.required or any(each.key in value for each in _fields(field.kind)):
                values[field.name] = _decode_object(field.kind, value, path)
        elif field.key not in value:
            if field.required:
                raise ValueError(f"{inner} is missing")
        elif HEX in field.marks:
            values[field.name] = _decode_id(value[field.key], inner)
        else:
            values[field.name] = _decode(field.kind, value[field.key], inner)
    return kind(**values)


def _decode_id(value: object, path: str) -> int:
    if isinstance(value, str):
        with suppress(ValueError):
            return int(value or "0", 16)
    raise ValueError(f"invalid value for {path}")
