"""Reads YAML with scalars as literal text, without guessing their types.

YAML 1.1 reads `0767` as 503, `no` as false and `1:30` as 90, but tokens, names and addresses
must be taken literally. `config_file` decides which setting accepts what. Pure.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from itertools import chain
from typing import TYPE_CHECKING, Final, cast

from kvshim.base.lazy import LazyModule
from raft.paths import SETTINGS_BYTES_MAX

if TYPE_CHECKING:
    import yaml
else:
    yaml = LazyModule("yaml")

_NO_BREAK_SPACE: Final = re.compile("[\u00a0\u2007\u202f\u200b]")
_NULL: Final = "tag:yaml.org,2002:null"
_TYPED: Final = frozenset(f"tag:yaml.org,2002:{name}" for name in ("bool", "int", "float"))


@dataclass(frozen=True, slots=True)
class Scalar:
    text: str
    is_plain: bool
    """Without quotes, or with a tag such as `!!int`, so it may be a number or a bool."""


type Value = Scalar | list[Value] | dict[str, Value] | None


type Meaning = Callable[[str, Value], object]
"""What a value means for a key, which includes its sections: `socket-options.reuse-port`."""


def read_yaml(text: str, meaning: Meaning = lambda _, value: value) -> Value:
    """Parse the one document in `text`. Raises ValueError with the reason and perhaps the line.

    A key may be repeated if its values have the same `meaning`.
    """
    try:
        # PyYAML's own scanner refuses tabs between tokens, which YAML allows and JSON writers emit.
        loader = cast("yaml.SafeLoader", yaml.CSafeLoader(text))
        try:
            node = _only_document(loader)
            _refuse_expansion(node)
            return None if node is None else _value(loader, node, "", meaning)
        finally:
            loader.dispose()
    except yaml.MarkedYAMLError as error:
        raise ValueError(_problem(error, text)) from None
    except yaml.reader.ReaderError as error:
        raise ValueError(f"it contains the non-printable character {error.character:#x}") from None
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def as_strings(value: Value) -> object:
    """The same lists and mappings, with each scalar as its text."""
    match value:
        case list():
            return list(map(as_strings, value))
        case dict():
            return {key: as_strings(item) for key, item in value.items()}
    return "" if value is None else value.text


def _refuse_expansion(document: yaml.Node | None) -> None:
    """Raise ValueError if a few lines of aliases stand for more than a file may hold."""

    @cache
    def size(node: yaml.Node) -> int:
        if isinstance(node, yaml.ScalarNode):
            return 1 + len(node.value)
        is_mapping = isinstance(node, yaml.MappingNode)
        return 1 + sum(map(size, chain.from_iterable(node.value) if is_mapping else node.value))

    if document is not None and size(document) > SETTINGS_BYTES_MAX:
        raise ValueError("its aliases expand to more than 16 MiB")


def _problem(error: yaml.MarkedYAMLError, text: str) -> str:
    """Describe the error. Names a no-break space as the cause, since it is invisible."""
    mark = error.problem_mark or error.context_mark
    reason = error.problem or str(error.context)
    if mark is None:
        return reason
    lines = text.splitlines()
    for number in (mark.line, mark.line + 1):  # YAML may report the error one line later
        if 0 < number <= len(lines) and _NO_BREAK_SPACE.search(lines[number - 1]):
            return f"line {number} contains a no-break space: replace it with a normal space"
    return f"line {mark.line + 1}: {reason}"


def _only_document(loader: yaml.SafeLoader) -> yaml.Node | None:
    """The first document. Templates leave empty ones after it."""
    nodes: list[yaml.Node] = []
    while loader.check_node():
        node = loader.get_node()
        assert node is not None
        if nodes and node.tag != _NULL:
            # The mark is that of its first key, which follows the line with the dashes.
            raise ValueError(f"line {node.start_mark.line}: a second document would be ignored")
        nodes.append(node)
    return nodes[0] if nodes else None


def _value(loader: yaml.SafeLoader, node: yaml.Node, name: str, meaning: Meaning) -> Value:
    if isinstance(node, yaml.ScalarNode):
        is_plain = not node.style or node.tag in _TYPED
        return None if node.tag == _NULL else Scalar(node.value, is_plain)
    if isinstance(node, yaml.SequenceNode):
        return [_value(loader, item, name, meaning) for item in node.value]
    assert isinstance(node, yaml.MappingNode)
    _refuse_duplicates(loader, node, name, meaning)
    loader.flatten_mapping(node)
    return {
        _key(key): _value(loader, value, _joined(name, _key(key)), meaning)
        for key, value in node.value
    }


def _refuse_duplicates(
    loader: yaml.SafeLoader, node: yaml.MappingNode, name: str, meaning: Meaning
) -> None:
    """Raise ValueError for a duplicate key with two values. YAML forbids duplicates."""

    def meant(key: str, value: yaml.Node) -> object:
        return meaning(_joined(name, key), _value(loader, value, _joined(name, key), meaning))

    seen: dict[str, yaml.Node] = {}
    for key, value in node.value:
        text = _key(key)
        if text in seen and meant(text, seen[text]) != meant(text, value):
            first, second = (at.start_mark.line + 1 for at in (seen[text], key))
            raise ValueError(
                f"{_joined(name, text)} has different values on lines {first} and {second}: remove"
                " one"
            )
        seen[text] = value


def _key(node: yaml.Node) -> str:
    if not isinstance(node, yaml.ScalarNode):
        raise ValueError(f"line {node.start_mark.line + 1}: a key must be a name")
    text: str = node.value
    return text


def _joined(section: str, key: str) -> str:
    return f"{section}.{key}" if section else key
