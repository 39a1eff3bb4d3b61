"""Reads other programs' settings: systemd units, command lines and YAML files.

They may hold tokens and passwords, so errors name the file and quote no value.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from kvshim.config.service_variables import variables_in
from kvshim.config.yaml_text import Scalar, Value, read_yaml
from kvshim.migration.distribution import MigrationError

_UNIT_FOLDERS: Final = ("etc", "run", "usr/local/lib", "usr/lib", "lib")
"""Each has systemd/system. The first has the highest priority."""


class SettingInFile(NamedTuple):
    text: str
    origin: Path


@dataclass(frozen=True, slots=True)
class UnitCommand:
    """What a service runs at its next start."""

    words: Sequence[str] = field(repr=False)
    written: str = field(repr=False)
    """The command before its variables were replaced."""
    origin: Path
    environment: Mapping[str, SettingInFile] = field(repr=False)
    files: Sequence[Path]


def unit_files(root: Path, name: str) -> list[Path]:
    """A service's unit and its drop-ins, in systemd's order; empty if it is not installed."""
    units = [root / folder / "systemd/system" / f"{name}.service" for folder in _UNIT_FOLDERS]
    found = [unit for unit in units if unit.is_file()]
    drop_ins = {
        path.name: path for unit in reversed(units) for path in Path(f"{unit}.d").glob("*.conf")
    }
    return [found[0], *(drop_ins[each] for each in sorted(drop_ins))] if found else []


def read_unit(files: Sequence[Path]) -> UnitCommand:
    lines: dict[str, list[SettingInFile]] = {}
    for path in files:
        for name, text in _assignments(path):
            lines[name] = [*lines.get(name, ()), SettingInFile(text, path)] if text else []
    if not lines.get("ExecStart"):
        raise MigrationError(f"{files[0]} has no ExecStart: repair the service first")
    environment = {}
    for text, path in lines.get("Environment", ()):
        for name, _, value in (word.partition("=") for word in split_words(text, path)):
            environment[name] = SettingInFile(value, path)
    named = (text.removeprefix("-") for text, _ in lines.get("EnvironmentFile", ()))
    unit = files[0].name.partition(".")[0]
    paths = [Path(text.replace("%n", "%N.service").replace("%N", unit)) for text in named]
    paths = [path for path in paths if path.is_file()]
    for path in paths:
        for name, value in variables_in(read_text(path)).items():
            environment[name] = SettingInFile(value, path)
    text, origin = lines["ExecStart"][-1]
    values = {name: setting.text for name, setting in environment.items()}
    words = []
    for word in split_words(text, origin):
        if re.fullmatch(r"\$\w+", word):
            words += split_words(values.get(word[1:], ""), origin)
        else:
            words.append(re.sub(r"\$\{(\w+)}", lambda found: values.get(found[1], ""), word))
    return UnitCommand(words, text, origin, environment, [*files, *paths])


def _assignments(path: Path) -> Iterator[tuple[str, str]]:
    text = re.sub(r"(?m)^[ \t]*[#;].*\n?", "", read_text(path)).replace("\\\n", " ")
    for line in text.splitlines():
        name, _, value = line.partition("=")
        yield name.strip(), value.removesuffix("\\").strip()


def read_text(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError as error:
        raise MigrationError(f"cannot read {path}: {error.strerror or error}") from None


def split_words(text: str, origin: Path) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError as error:
        raise MigrationError(f"cannot parse {origin}: {error}") from None


def flags_in(words: Sequence[str]) -> Iterator[tuple[str, str]]:
    """The name and value of `--name=value`, `--name value`, and `--name`, which is "true"."""
    for word, following in zip(words, [*words[1:], "-"], strict=False):
        if word.startswith("-"):
            name, equals, value = word.lstrip("-").partition("=")
            # K3s takes `--kube-apiserver-arg --name=value`.
            takes_next = name.endswith("-arg") or not following.startswith("-")
            yield name, value if equals else following if takes_next else "true"


def is_true(text: str) -> bool:
    return text.lower() in ("1", "t", "true", "y", "yes", "on")


def parse_yaml(text: str, origin: Path) -> Value:
    try:
        return read_yaml(text.encode(), lambda _key, _value: None)  # the last of equal keys wins
    except ValueError as error:
        line = re.search(r"line \d+", str(error))
        raise MigrationError(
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
