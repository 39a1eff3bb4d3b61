"""Reads other programs' settings: command lines and YAML files.

They may hold tokens and passwords, so errors name the file and quote no value.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from kvshim.config.yaml_text import Scalar, Value, read_yaml
from kvshim.machine.kubernetes.distribution import DistributionError
from raft import text_files


class SettingInFile(NamedTuple):
    text: str
    origin: Path


def read_text(path: Path) -> str:
    try:
        return re.sub(r"\r\n?", "\n", text_files.read_text(path, errors="replace"))
    except OSError as error:
        raise DistributionError(f"cannot read {path}: {error.strerror or error}") from None


def files_in(folder: Path) -> list[Path]:
    """A folder's entries, sorted; none if it is missing. `Path.glob` would hide a read error."""
    try:
        return sorted(folder.iterdir())
    except FileNotFoundError, NotADirectoryError:
        return []
    except OSError as error:
        raise DistributionError(f"cannot read {folder}: {error.strerror or error}") from None


def split_words(text: str, origin: Path) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError as error:
        raise DistributionError(f"cannot parse {origin}: {error}") from None


def flags_in(words: Sequence[str]) -> Iterator[tuple[str, str]]:
    """The name and value of `--name=value`, `--name value`, and `--name`, which is "true"."""
    pairs = zip(words, [*words[1:], "-"], strict=False)
    for word, following in pairs:
        if word.startswith("-"):
            name, equals, value = word.lstrip("-").partition("=")
            # K3s takes `--kube-apiserver-arg --name=value`.
            if not equals and (name.endswith("-arg") or not following.startswith("-")):
                next(pairs, None)
                yield name, following
            else:
                yield name, value if equals else "true"


def is_true(text: str) -> bool:
    return text.lower() in ("1", "t", "true", "y", "yes", "on")


def parse_yaml(text: str, origin: Path) -> Value:
    try:
        return read_yaml(text, lambda _key, _value: None)  # the last of equal keys wins
    except ValueError as error:
        line = re.search(r"line \d+", str(error))
        raise DistributionError(
            f"invalid YAML in {origin}: correct {line[0] if line else 'it'}"
        ) from None


def section(value: Value, *names: str) -> dict[str, Value]:
    """The mapping below these keys; empty if there is none."""
    for name in names:
        value = value.get(name) if isinstance(value, dict) else None
    return value if isinstance(value, dict) else {}


def texts(value: Value) -> list[str]:
    """A scalar, or those of a list."""
    items = value if isinstance(value, list) else [value]
    return [item.text for item in items if isinstance(item, Scalar)]


def scalars(value: Value, *names: str) -> dict[str, str]:
    """A `section` as text, with commas between the items of a list."""
    return {name: ",".join(texts(item)) for name, item in section(value, *names).items()}
