"""Values as the API server stores them, made from JSON."""

import base64
import json
import zlib
from datetime import datetime
from functools import cache

import google_crc32c

from kvshim.inspection.kubernetes.table import table

AWKWARD_TEXTS = [
    *["y", "N", "yes", "On", "off", "true", "Null", "null", "~", "", "<<", "=", "-", "?", "---"],
    *["1e3", "0o17", "017", "0x1F", "0b11", "1_000", "+1", ".5", "1.", "1:30", ".inf", "-.INF"],
    *[".NaN", "2026-01-02", "2026-01-02T03:04:05Z", "2026-1-2 3:4:5", "100m", "10.0.0.1", "..."],
    *[" lead", "trail ", "a: b", "a #b", "#a", "*a", "&a", "!a", "%a", "@a", "`a", "'", '"', "\\"],
    *[
        "{a}",
        "[a]",
        "a\tb",
        "\x00",
        "\x1b[2J",
        "\x7f",
        "\x85",
        "\xa0",
        "\u2028",
        "\u202e",
        "\ufeff",
    ],
    *["é", "日本", "\U0001f600", "\uffff", "a\n", "a\nb", "a\n\n", "\na", "\n", " a\nb", "a \nb"],
    *["a\r\nb", "a\n---\nb\n", "a\n...\n", "a\n\tb\n", "a\n  b\n\n#c\n", "a\n ", "word " * 60],
]


def as_json(content):
    """A custom resource, or any object under `--storage-media-type=application/json`."""
    return json.dumps(content, separators=(",", ":")).encode() + b"\n"


def as_protobuf(content, extra=b""):
    """A built-in object. `extra` is appended to its message, as a newer Kubernetes would."""
    api_version, kind = content["apiVersion"], content["kind"]
    fields = {name: each for name, each in content.items() if name not in ("apiVersion", "kind")}
    message = _message(f"{table().packages[api_version]}.{kind}", fields)
    return envelope(api_version, kind, message + extra)


def framed(body, algorithm=0):
    """A frame of `--storage-compression-config`. By default the body is not compressed."""
    head = b"\0k8s" + bytes([algorithm])
    return head + google_crc32c.value(head + body).to_bytes(4, "little") + body


def deflated(plain, length=None):
    declared = _varint(len(plain) if length is None else length)
    return framed(declared + zlib.compress(plain, wbits=-15), algorithm=1)


def envelope(api_version, kind, message):
    return b"k8s\0" + field(1, field(1, api_version) + field(2, kind)) + field(2, message)


def field(number, value):
    """One protobuf field: a number, text or bytes."""
    if isinstance(value, int):
        return _varint(number << 3) + _varint(value % 2**64)
    data = value.encode() if isinstance(value, str) else value
    return _varint(number << 3 | 2) + _varint(len(data)) + data


def _varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


@cache
def _names(message):
    rows = table().messages[message]
    return {each for _, name, kind, *_ in rows for each in ([name] if name else _names(kind))}


def _message(message, content):
    assert content.keys() <= _names(message), f"{message} lacks {content.keys() - _names(message)}"
    data = b""
    for number, name, kind, *_ in table().messages[message]:
        shape, _, item = kind.rpartition(":")
        if not name:
            inlined = {each: content[each] for each in _names(item) & content.keys()}
            values = [_message(item, inlined)]
        elif name not in content:
            values = []
        elif shape == "map":
            values = [field(1, k) + field(2, _value(item, v)) for k, v in content[name].items()]
        else:
            values = [_value(item, each) for each in (content[name] if shape else [content[name]])]
        data += b"".join(field(number, each) for each in values)
    return data


def _value(kind, content):
    match kind:
        case "bytes":
            return base64.b64decode(content)
        case "time" | "microtime":
            moment = datetime.fromisoformat(content)
            return field(1, int(moment.timestamp())) + field(2, moment.microsecond * 1000)
        case "quantity":
            return field(1, content)
        case "intorstring":
            is_text = isinstance(content, str)
            return field(1, is_text) + field(3 if is_text else 2, content)
        case "json":
            return field(1, json.dumps(content))
    return _message(kind, content) if kind in table().messages else content
