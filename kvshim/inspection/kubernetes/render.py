"""Values as text. No result holds a character that acts on a terminal, except newlines."""

import base64
import json
import re
import sys
from dataclasses import replace
from typing import Final

import yaml

from kvshim.base.text import printable, printable_json
from kvshim.inspection.kubernetes.values import Format, Value

# kubectl's parser takes more words for booleans and numbers than PyYAML would quote, such as `y`,
# `1e3` and `0o17`. This matches all of them, and some harmless ones.
_NOT_A_STRING: Final = re.compile(
    r"|y|n|yes|no|on|off|true|false|null|~|<<|[-+]?\.(inf|nan)|[-+.0-9][-+.0-9a-fxo_:tz ]*",
    re.IGNORECASE,
)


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
    text = yaml.dump(content, Dumper=_Dumper, allow_unicode=True, width=sys.maxsize)
    return _escape_lines(text.removesuffix("...\n") if text.endswith("\n...\n") else text)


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
