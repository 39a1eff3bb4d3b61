"""Built-in objects, which Kubernetes stores as protobuf, as the JSON that its API serves.

Each message of the table gets a flat protobuf class in which nested messages are plain bytes. So
only the types in use are ever built, and reading one path parses only the messages along it.

The versions of an object, and the Pods of one owner, are mostly the same bytes. Their results share
those parts, so nothing below the top level of a result may be changed.

All functions raise one of `DAMAGE` for damaged input.
"""

import base64
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cache, cached_property, lru_cache
from typing import Any, Final, NamedTuple

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from kvshim.inspection.kubernetes.paths import Path, lookup
from kvshim.inspection.kubernetes.strict_json import check_depth, parse_json
from kvshim.inspection.kubernetes.table import table

MAGIC: Final = b"k8s\0"
DAMAGE: Final = (DecodeError, ValueError, RecursionError)

_Proto = descriptor_pb2.FieldDescriptorProto
_NUMBERS: Final = {"bool": _Proto.TYPE_BOOL, "int32": _Proto.TYPE_INT32, "int64": _Proto.TYPE_INT64}
_EPOCH: Final = datetime(1970, 1, 1)
_SHARED_BYTES_MAX: Final = 8192

_Convert = Callable[[Any, list[str]], Any]
"""Turns what protobuf parsed into JSON, and adds what it does not know to the list."""


class RuntimeUnknown(NamedTuple):
    """Kubernetes' `runtime.Unknown`, which wraps every stored message."""

    api_version: str
    kind: str
    message: bytes


def unwrap(value: bytes) -> RuntimeUnknown:
    """The envelope of a value that begins with `MAGIC`."""
    outer = _flat("bytes", "bytes")(value[len(MAGIC) :])
    api_version, kind = _type_meta(outer.f1)
    return RuntimeUnknown(api_version, kind, outer.f2)


def to_object(envelope: RuntimeUnknown) -> tuple[dict[str, Any], list[str]]:
    """The object, and what it holds that the table lacks, such as `field 45 of PodSpec`."""
    unknown: list[str] = []
    message = _kind(envelope.api_version, envelope.kind)
    content = message.convert(envelope.message, unknown)
    if not message.name:
        unknown = [f"the kind {envelope.kind} of {envelope.api_version}"]
    head = {"apiVersion": envelope.api_version, "kind": envelope.kind}
    return head | content, list(dict.fromkeys(unknown))


def read_path(envelope: RuntimeUnknown, path: Path) -> Any:  # noqa: ANN401 - JSON
    """The same as `lookup` in the whole object, but it converts only what the path names."""
    if not path:
        return to_object(envelope)[0]
    if path[0] in ("apiVersion", "kind"):
        return lookup({"apiVersion": envelope.api_version, "kind": envelope.kind}, path)
    return _kind(envelope.api_version, envelope.kind).read(envelope.message, path)


def are_equal_except(old: RuntimeUnknown, new: RuntimeUnknown, *paths: Path) -> bool:
    """Do they differ at most at these paths, which lead through no list? Unknown fields count."""
    message = _kind(old.api_version, old.kind)
    return old[:2] == new[:2] and message.are_equal_except(old.message, new.message, paths)


@dataclass(frozen=True, slots=True)
class _Field:
    name: str
    """In JSON. Empty if the fields of this message are inlined."""
    attribute: str
    repeated: bool
    omit_zero: bool
    convert: _Convert
    message: _Message | None
    """The type of the field or of its list's items, if `read` can descend into it."""


class _Message:
    def __init__(self, name: str, rows: list[list[Any]]) -> None:
        self.name = name.rpartition(".")[2]
        self._rows = rows
        self._contains_itself = name in _types_within(rows)

    @cached_property
    def _parse(self) -> Callable[[bytes], Any]:
        return _parser([(row[0], row[2]) for row in self._rows])

    @cached_property
    def _by_number(self) -> dict[int, _Field]:
        return {row[0]: _field(*row) for row in self._rows}

    @cached_property
    def _by_name(self) -> dict[str | int, _Field]:
        return {
            name: field
            for field in self._by_number.values()
            for name in (
                field.message._by_name if field.message and not field.name else [field.name]
            )
        }

    def convert_shared(self, data: bytes, unknown: list[str]) -> dict[str, Any]:
        """As `convert`, but equal bytes may give the same dict."""
        if len(data) > _SHARED_BYTES_MAX:
            return self.convert(data, unknown)
        content, found = _recently_converted(self, data)
        unknown += found
        return content

    def convert(self, data: bytes, unknown: list[str]) -> dict[str, Any]:
        parsed = self._parse(data)
        content: dict[str, Any] = {}
        for descriptor, value in parsed.ListFields():
            field = self._by_number[descriptor.number]
            if field.omit_zero and not value:
                continue
            converted = field.convert(value, unknown)
            if not field.name:
                content.update(converted)
            elif converted is not None:
                content[field.name] = converted
        for extra in UnknownFieldSet(parsed):  # type: ignore[attr-defined] # it has __getitem__
            # Older versions wrote zeros for fields that have since been removed.
            if extra.data or extra.field_number > max(self._by_number, default=0):
                unknown.append(f"field {extra.field_number} of {self.name}")
        if self._contains_itself:
            check_depth(content)
        return content

    def are_equal_except(self, old: bytes, new: bytes, paths: Sequence[Path]) -> bool:
        both, inner = (self._parse(old), self._parse(new)), []
        for name, *rest in paths:
            if (field := self._by_name.get(name)) and field.name:
                if field.message and rest:
                    before, after = (getattr(each, field.attribute) for each in both)
                    inner.append((field.message, before, after, tuple(rest)))
                for each in both:
                    each.ClearField(field.attribute)
        return both[0].SerializeToString() == both[1].SerializeToString() and all(
            message.are_equal_except(before, after, [path])
            for message, before, after, path in inner
        )

    def read(self, data: bytes, path: Path) -> Any:  # noqa: ANN401 - JSON
        field = self._by_name.get(path[0])
        if field is None:
            return None
        parsed = self._parse(data)
        value = getattr(parsed, field.attribute)
        if not value and (
            field.omit_zero or field.repeated or not parsed.HasField(field.attribute)
        ):
            return None
        rest = path[1:] if field.name else path
        if field.message and rest and not field.repeated:
            return field.message.read(value, rest)
        if field.message and len(rest) > 1 and isinstance(index := rest[0], int):
            found = -len(value) <= index < len(value)
            return field.message.read(value[index], rest[1:]) if found else None
        return lookup(field.convert(value, []), rest)


@lru_cache(maxsize=512)
def _recently_converted(message: _Message, data: bytes) -> tuple[dict[str, Any], list[str]]:
    unknown: list[str] = []
    return message.convert(data, unknown), unknown


@lru_cache(maxsize=256)
def _type_meta(data: bytes) -> tuple[str, str]:
    parsed = _flat("bytes", "bytes")(data)
    if not parsed.f1 or not parsed.f2:
        raise ValueError("the object has no kind")
    return parsed.f1.decode(), parsed.f2.decode()


@lru_cache(maxsize=256)
def _kind(api_version: str, kind: str) -> _Message:
    name = f"{table().packages.get(api_version)}.{kind}"
    if name in table().messages:
        return _message(name)
    return _Message("", [[1, "metadata", "meta.v1.ObjectMeta"]])  # as in every stored kind


@cache
def _message(name: str) -> _Message:
    return _Message(name, table().messages[name])


def _types_within(rows: list[list[Any]]) -> set[str]:
    """The types of these fields, and of all fields below them."""
    found: set[str] = set()
    while new := {row[2].rpartition(":")[2] for row in rows} - found:
        found |= new
        rows = [row for name in new for row in table().messages.get(name, ())]
    return found


def _field(number: int, name: str, kind: str, omit_zero: str = "") -> _Field:
    shape, _, item = kind.rpartition(":")
    message = None if item in _FORMS else _message(item)
    one = message.convert_shared if message else _FORMS[item]
    convert = _list_of(one) if shape == "list" else _map_of(one, item) if shape else one
    if shape == "map":
        message = None
    return _Field(name, f"f{number}", bool(shape), bool(omit_zero), convert, message)


def _list_of(convert: _Convert) -> _Convert:
    return lambda items, unknown: [convert(item, unknown) for item in items]


def _map_of(convert: _Convert, kind: str) -> _Convert:
    parse = _flat("bytes", kind if kind in _NUMBERS else "bytes")
    return lambda entries, unknown: {
        entry.f1.decode(errors="replace"): convert(entry.f2, unknown)
        for entry in map(parse, entries)
    }


def _parser(fields: Sequence[tuple[int, str]]) -> Callable[[bytes], Any]:
    """Parses a message with these numbers and types. Field 3 becomes the attribute `f3`."""
    file = descriptor_pb2.FileDescriptorProto(name="flat.proto")
    message = file.message_type.add(name="Flat")
    for number, kind in fields:
        message.field.add(
            name=f"f{number}",
            number=number,
            label=_Proto.LABEL_REPEATED if ":" in kind else _Proto.LABEL_OPTIONAL,
            type=_NUMBERS.get(kind.removeprefix("list:"), _Proto.TYPE_BYTES),
        )
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Flat")).FromString


@cache
def _flat(*kinds: str) -> Callable[[bytes], Any]:
    return _parser(list(enumerate(kinds, start=1)))


def _time(data: bytes, precision: str) -> str | None:
    if not data:
        return None
    parsed = _flat("int64", "int32")(data)
    try:
        moment = _EPOCH + timedelta(seconds=parsed.f1, microseconds=parsed.f2 // 1000)
    except OverflowError:
        raise ValueError("a time is out of range") from None
    return moment.isoformat(timespec=precision) + "Z"


def _duration(data: bytes, _: list[str]) -> str:
    """As Go prints a `time.Duration`: `1h0m0s`, `1.5s`, `20ms`."""
    signed: int = _flat("int64")(data).f1
    sign, nanoseconds = "-" * (signed < 0), abs(signed)

    def decimal(amount: int, digits: int) -> str:
        whole, fraction = divmod(amount, 10**digits)
        return f"{whole}.{fraction:0{digits}}".rstrip("0").rstrip(".")

    for digits, unit in ((0, "ns"), (3, "µs"), (6, "ms")):
        if 0 < nanoseconds < 10 ** (digits + 3):
            return sign + decimal(nanoseconds, digits) + unit
    minutes, rest = divmod(nanoseconds, 60 * 10**9)
    larger = f"{minutes // 60}h{minutes % 60}m" if minutes >= 60 else f"{minutes}m" * bool(minutes)
    return f"{sign}{larger}{decimal(rest, 9)}s"


def _int_or_string(data: bytes, _: list[str]) -> int | str:
    parsed = _flat("int64", "int32", "bytes")(data)
    return str(parsed.f3.decode(errors="replace")) if parsed.f1 else int(parsed.f2)


def _embedded_json(data: bytes, _: list[str]) -> object:
    raw = _flat("bytes")(data).f1
    parse = parse_json if len(raw) > _SHARED_BYTES_MAX else _recently_parsed
    return parse(raw) if raw else None


_recently_parsed: Final = lru_cache(maxsize=64)(parse_json)


_FORMS: Final[dict[str, _Convert]] = {
    **dict.fromkeys(_NUMBERS, lambda number, _: number),
    "string": lambda data, _: data.decode(errors="replace"),  # as Go's JSON does
    "bytes": lambda data, _: base64.b64encode(data).decode(),
    "time": lambda data, _: _time(data, "seconds"),
    "microtime": lambda data, _: _time(data, "microseconds"),
    "duration": _duration,
    "quantity": lambda data, _: _flat("bytes")(data).f1.decode(),
    "intorstring": _int_or_string,
    "json": _embedded_json,
    "strings": lambda data, _: [item.decode(errors="replace") for item in _flat("list:")(data).f1],
}
