"""Values as text. No result holds a character that acts on a terminal, except newlines."""

import base64
import json
import re
import sys
from dataclasses import replace
from functools import lru_cache
from itertools import repeat
from typing import Any, Final, TypeGuard

import yaml

from kvshim.base.text import printable, printable_json
from kvshim.inspection.kubernetes.values import Format, Value

# kubectl's parser takes more words for booleans and numbers than PyYAML would quote, such as `y`,
# `1e3` and `0o17`. This matches all of them, and some harmless ones.
_NOT_A_STRING: Final = re.compile(
    r"|y|n|yes|no|on|off|true|false|null|~|<<|[-+]?\.(inf|nan)|[-+.0-9][-+.0-9a-fxo_:tz ]*",
    re.IGNORECASE,
)
_PLAIN_START: Final = re.compile(r"[\w/$]|--?\w")
_LINE_END: Final = re.compile(r"\n(?!\n)")
"""Before a line that is not empty, and so gets indented."""
_KEY_CHARACTERS: Final = 100
"""Longer keys may need a line of their own."""


class _Dumper(yaml.SafeDumper):
    def ignore_aliases(self, data: object) -> bool:
        return True


def _represent_text(dumper: _Dumper, text: str) -> yaml.ScalarNode:
    one_line = text.replace("\n", "")
    style = None
    if printable(one_line) != one_line or _NOT_A_STRING.fullmatch(text):
        style = '"'
    elif "\n" in text:
        # A block that ends in blank lines would need an end-of-document mark.
        style = '"' if text[0] in " \n" or text.endswith("\n\n") else "|"
    return dumper.represent_scalar("tag:yaml.org,2002:str", str(text), style)


_Dumper.add_representer(str, _represent_text)
_Dumper.add_multi_representer(str, _represent_text)  # `Hidden`


def to_yaml(content: object) -> str:
    """YAML with sorted keys, as kubectl prints it, from which kubectl reads the same JSON."""
    if not _is_nested(content):
        return _dump(content)
    lines: list[str] = []
    _add_block(content, "", "", lines)
    return "".join(lines)


def _dump(content: object) -> str:
    text = yaml.dump(content, Dumper=_Dumper, allow_unicode=True, width=sys.maxsize)
    return _escape_lines(text.removesuffix("...\n") if text.endswith("\n...\n") else text)


def _is_nested(content: object) -> TypeGuard[dict[str, Any] | list[Any]]:
    return bool(content) and isinstance(content, dict | list)


def _add_block(block: dict[str, Any] | list[Any], start: str, indent: str, out: list[str]) -> None:
    """What `_dump` would write, with `start` before its first line and `indent` before the others.

    PyYAML looks at each character in Python, so it gets only the entries that are not obvious.
    """
    is_map = isinstance(block, dict)
    for key, each in sorted(block.items()) if isinstance(block, dict) else zip(repeat(""), block):
        head = _key(key) if is_map else "-"
        if head and _is_nested(each):
            inner = indent if is_map and isinstance(each, list) else f"{indent}  "
            _add_block(each, f"{start}{head}\n{inner}" if is_map else f"{start}- ", inner, out)
        else:
            text = head and _obvious(each)
            text = f"{head} {text}" if text else _dump({key: each} if is_map else [each])[:-1]
            if "\n" in text:
                text = _LINE_END.sub(f"\n{indent}", text)
            out.append(f"{start}{text}\n")
        start = indent


@lru_cache(maxsize=1024)
def _key(key: str) -> str:
    """With its colon; empty if PyYAML must write the entry."""
    text = _obvious(key) if 0 < len(key) < _KEY_CHARACTERS and "\n" not in key else ""
    return text and f"{text}:"


def _obvious(leaf: object) -> str:
    """Empty unless the form is certain."""
    if not isinstance(leaf, str):
        return "" if isinstance(leaf, float) else json.dumps(leaf)
    if not (leaf.isascii() and leaf.replace("\n", "").isprintable()):
        return ""
    if _NOT_A_STRING.fullmatch(leaf):
        return f'"{leaf}"'
    if "\n" in leaf:
        if leaf[0] in " \n" or leaf.endswith(("\n\n", " ")) or " \n" in leaf:
            return ""
        head = "|" if leaf.endswith("\n") else "|-"
        return _LINE_END.sub("\n  ", head + "\n" + leaf.removesuffix("\n"))
    is_plain = not (leaf.endswith((":", " ")) or ": " in leaf or " #" in leaf)
    return leaf if is_plain and _PLAIN_START.match(leaf) else ""


def to_json(content: object, indent: int | None = 2) -> str:
    return _escape_lines(json.dumps(content, indent=indent, ensure_ascii=False))


def without_managed_fields(value: Value) -> Value:
    """The value as kubectl shows it."""
    metadata = value.content.get("metadata") if value.format is Format.OBJECT else None
    if not isinstance(metadata, dict):
        return value
    shown = {name: field for name, field in metadata.items() if name != "managedFields"}
    return replace(value, content={**value.content, "metadata": shown})


def as_text(value: Value) -> str:
    """YAML, text or a hex dump, ending with a newline."""
    match value.format:
        case Format.OBJECT | Format.JSON:
            return to_yaml(value.content)
        case Format.TEXT:
            lines = value.content.removesuffix("\n").split("\n")
        case Format.BYTES:
            data = base64.b64decode(value.content)
            lines = [
                _hex_line(start, data[start : start + 16]) for start in range(0, len(data), 16)
            ]
        case Format.ENCRYPTED:
            lines = [value.warning]
    return "".join(printable(line) + "\n" for line in lines)


def _escape_lines(text: str) -> str:
    """Text that still needs escaping is double-quoted, where YAML has JSON's escapes."""
    return "\n".join(map(printable_json, text.split("\n")))


def _hex_line(offset: int, data: bytes) -> str:
    characters = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in data)
    return f"{offset:08x}  {data.hex(' '):47}  |{characters}|"
