"""Converts between JSON and messages as protobuf specifies and grpc-gateway is set up in etcd.

Bytes are base64, 64-bit integers are strings. Names are accepted in either spelling and written as
in the .proto files; unknown names are ignored; fields with their default are left out.
`json_format` does most of the parsing, but accepts invalid base64, and repeated names, of which it
takes the last value. Runs on any thread.
"""

import base64
import binascii
import io
import json
import re
from collections.abc import Callable, Iterable
from functools import cache
from typing import TYPE_CHECKING, Any, NoReturn

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from kvshim.base.errors import TooManyOps
from kvshim.base.lazy import LazyModule
from kvshim.serving.gateway.values import NotJson

if TYPE_CHECKING:
    from google.protobuf import json_format
else:
    json_format = LazyModule("google.protobuf.json_format")

DEPTH_MAX = 100
"""Of nested messages, above all transactions in transactions."""

_TOKEN = re.compile(rb'"[^"]*"|(?P<begin>\[)|(?P<end>\])|(?<=[\[,])\s*(?P<item>\{)')


def refuse_long_txn(data: bytes, ops_max: int) -> None:
    """Raise `TooManyOps` for a Txn that validation would refuse for that, without building it.

    Its only lists are those of compares and operations. Each counts with the lists around it.
    """
    count = 0
    outer_counts: list[int] = []
    for token in _TOKEN.finditer(data.replace(b"\\\\", b"").replace(b'\\"', b"")):
        match token.lastgroup:
            case "item":
                count += 1
                if count > ops_max:
                    raise TooManyOps
            case "begin" if len(outer_counts) < DEPTH_MAX:
                outer_counts.append(count)
            case "end" if outer_counts:
                count = outer_counts.pop()
            case "begin" | "end":
                return  # `parse` says what is wrong


def parse(kind: type[Message], data: bytes) -> Message:
    """The message of the first JSON value in `data`, or an empty one if there is none; NotJson.

    What follows the value is ignored, as in etcd.
    """
    message = kind()
    try:
        text = data.decode().lstrip(" \t\r\n")
        if not text:
            return message
        value, _ = _DECODER.raw_decode(text)
        if not isinstance(value, dict):
            raise NotJson(f"proto: syntax error (line 1:1): unexpected token {text[0]}")
        _check(message.DESCRIPTOR, value, DEPTH_MAX)  # type: ignore[arg-type]
        json_format.ParseDict(value, message, ignore_unknown_fields=True)
    except (ValueError, json_format.ParseError, TypeError) as error:
        raise NotJson(f"proto: {error}") from None
    except RecursionError:
        raise NotJson("proto: exceeded max recursion depth") from None
    return message


def to_json(message: Message) -> bytes:
    """A message as one line of JSON. No step holds the GIL for long, which would stop the loop."""
    text = io.BytesIO()
    _write(message, text.write)
    return text.getvalue()


def _write(message: Message, write: Callable[[bytes], object]) -> None:
    """`json_format` takes three times as long, and builds the whole answer as dicts first."""
    before = b"{"
    for field, value in message.ListFields():
        name, is_list, encode = _form_of(field)
        if encode and not is_list:
            write(before + name + encode(value))
        elif not is_list:
            write(before + name)
            _write(value, write)
        else:
            before += name + b"["
            for item in value:
                write(before)
                before = b","
                if encode:
                    write(encode(item))
                else:
                    _write(item, write)
            write(b"]")
        before = b","
    write(b"}" if before == b"," else b"{}")


@cache
def _form_of(field: FieldDescriptor) -> tuple[bytes, bool, Callable[[Any], bytes] | None]:
    """Its name with the colon, whether it is repeated, and its encoder unless it has messages."""
    encode = None if field.message_type else _ENCODERS.get(field.type, _plain)
    if field.enum_type:
        names = {each.number: each.name for each in field.enum_type.values}
        encode = lambda number: _plain(names.get(number, number))  # noqa: E731
    return f'"{field.name}":'.encode(), field.is_repeated, encode


def _plain(value: object) -> bytes:
    return compact(value).encode()


_ENCODERS: dict[int, Callable[[Any], bytes]] = {
    FieldDescriptor.TYPE_BYTES: lambda data: b'"%b"' % binascii.b2a_base64(data, newline=False),
    FieldDescriptor.TYPE_INT64: b'"%d"'.__mod__,
    FieldDescriptor.TYPE_UINT64: b'"%d"'.__mod__,
}

compact = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    names = dict(pairs)
    if len(names) != len(pairs):
        raise ValueError("duplicate field")
    return names


def _no_constant(name: str) -> NoReturn:
    raise ValueError(f"syntax error: invalid value {name}")


_DECODER = json.JSONDecoder(object_pairs_hook=_unique, parse_constant=_no_constant)


def _check(kind: Descriptor, value: object, depth_left: int) -> None:
    """ValueError if any bytes in an object are invalid base64, or a field has both spellings."""
    if not isinstance(value, dict):
        return
    if not depth_left:
        raise ValueError("exceeded max recursion depth")
    seen: set[int] = set()
    for name, item in value.items():
        field = kind.fields_by_name.get(name) or kind.fields_by_camelcase_name.get(name)
        if field is None:
            continue
        if field.number in seen:
            raise ValueError(f"duplicate field {name}")
        seen.add(field.number)
        items: Iterable[Any] = item if isinstance(item, list) else (item,)
        for one in items:
            if field.message_type is not None:
                _check(field.message_type, one, depth_left - 1)
            elif field.type == FieldDescriptor.TYPE_BYTES and one is not None:
                _check_base64(name, one)


def _check_base64(name: str, value: object) -> None:
    """Of the standard or the URL alphabet, padded or not; a length of 4n must not need padding."""
    try:
        if not isinstance(value, str):
            raise ValueError
        text = value.replace("\r", "").replace("\n", "").encode("ascii")
        if b"-" in text or b"_" in text:
            if b"+" in text or b"/" in text:
                raise ValueError
            text = text.translate(_TO_STANDARD)
        if len(text) % 4 and b"=" in text:
            raise ValueError
        base64.b64decode(text + b"=" * (-len(text) % 4), validate=True)
    except binascii.Error, ValueError:
        shown = compact(value)
        raise ValueError(f"invalid value for bytes field {name}: {shown[:64]}") from None


_TO_STANDARD = bytes.maketrans(b"-_", b"+/")
