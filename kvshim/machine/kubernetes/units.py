"""Reads a service's command as systemd does: see systemd.syntax(7) and systemd.service(5).

Units may hold tokens and passwords, so errors name the file and quote no value.
"""

import glob
import os
import re
import socket
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from kvshim.config.service_variables import variables_in
from kvshim.machine.kubernetes.distribution import DistributionError, UnsupportedSettings
from kvshim.machine.kubernetes.foreign_settings import SettingInFile, files_in, read_text
from raft.paths import is_file

_UNIT_FOLDERS: Final = ("etc", "run", "usr/local/lib", "usr/lib", "lib")
"""Each has systemd/system. The first has the highest priority."""

_PART: Final = re.compile(r""""((?:\\.|[^"\\])*)"?|'((?:\\.|[^'\\])*)'?|(\\.?|[^\s"'\\])""")
"""A quoted string or one character. Unlike in a shell, a backslash also escapes in '…'."""
_WORD: Final = re.compile(f"(?:{_PART.pattern})+")
_ESCAPE: Final = re.compile(
    rb"""\\([abfnrstv\\"']|[0-3][0-7]{2}|x[\da-fA-F]{2}|(?:u|U000[\da-fA-F])[\da-fA-F]{4})"""
)
_FOLDERS: Final = {"E": "/etc", "S": "/var/lib", "C": "/var/cache", "t": "/run", "h": "/root"}


@dataclass(frozen=True, slots=True)
class UnitCommand:
    """What a service runs at its next start."""

    words: Sequence[str] = field(repr=False)
    written: str = field(repr=False)
    """The command before its variables were replaced."""
    origin: Path
    environment: Mapping[str, SettingInFile] = field(repr=False)
    files: Sequence[Path]

    def variable(self, name: str) -> str:
        return self.environment[name].text if name in self.environment else ""

    def require_direct(self, program: str, *subcommands: str) -> None:
        """Refuse a shell or a script, which hides the flags and variables that it adds."""
        for word in self.words[1:]:
            if word in subcommands:
                return
            if word == "-c" or re.match(r"\w+=", word):
                break
        wrapper = Path(self.words[0]).name
        raise UnsupportedSettings(
            f"{self.origin}, which starts `{program} {subcommands[0]}` through {wrapper} and so"
            " hides its settings: put that command directly into ExecStart"
        )


NO_COMMAND: Final = UnitCommand([], "", Path(), {}, [])
"""That of a service that is not installed."""


def unit_files(root: Path, name: str) -> list[Path]:
    """A service's unit and its drop-ins, in systemd's order; empty if it is not installed."""
    units = [root / folder / "systemd/system" / f"{name}.service" for folder in _UNIT_FOLDERS]
    found = [unit for unit in units if is_file(unit)]
    drop_ins = {
        path.name: path
        for unit in reversed(units)
        for path in files_in(Path(f"{unit}.d"))
        if path.suffix == ".conf"
    }
    return [found[0], *(drop_ins[each] for each in sorted(drop_ins))] if found else []


def read_unit(files: Sequence[Path]) -> UnitCommand:
    unit = files[0].name.partition(".")[0]
    lines: dict[str, list[SettingInFile]] = {}
    for path in files:
        for name, text in _assignments(path):
            lines[name] = [*lines.get(name, ()), SettingInFile(text, path)] if text else []
    if not lines.get("ExecStart"):
        raise DistributionError(f"{files[0]} has no ExecStart: repair the service first")
    environment = {}
    for text, path in lines.get("Environment", ()):
        for name, _, value in (word.partition("=") for word in _words(text, unit)):
            environment[name] = SettingInFile(value, path)
    paths: list[Path] = []
    for text, _ in lines.get("EnvironmentFile", ()):
        matches = sorted(glob.glob(_with_specifiers(text.removeprefix("-"), unit)))
        paths += filter(is_file, map(Path, matches))
    for path in paths:
        for name, value in variables_in(read_text(path)).items():
            environment[name] = SettingInFile(value, path)
    text, origin = lines["ExecStart"][-1]
    program, *arguments = _words(text, unit)
    if not re.match("[-@+!]*:", program):  # this prefix turns variables off
        arguments = list(_with_variables(arguments, environment))
    return UnitCommand([program, *arguments], text, origin, environment, [*files, *paths])


def _assignments(path: Path) -> Iterator[tuple[str, str]]:
    """Those of the section Service."""
    text = re.sub(r"(?m)^[ \t]*[#;].*\n?", "", read_text(path))
    text = re.sub(r"(\\.)|\\\n?", lambda found: found[1] or " ", text)  # continued lines
    is_service = True
    for line in map(str.strip, text.split("\n")):
        if line.startswith("["):
            is_service = line == "[Service]"
        elif is_service:
            name, _, value = line.partition("=")
            yield name.strip(), value.strip()


def _words(text: str, unit: str) -> list[str]:
    words = (os.fsdecode(_ESCAPE.sub(_unescaped, os.fsencode(word))) for word in _split(text))
    return [_with_specifiers(word, unit) for word in words]


def _split(text: str) -> list[str]:
    """The words without their quotes, but still with their escapes."""
    return [_PART.sub(r"\1\2\3", word[0]) for word in _WORD.finditer(text)]


def _unescaped(escape: re.Match[bytes]) -> bytes:
    if escape[1] == b"s":
        return b" "
    is_unicode = escape[1].startswith((b"u", b"U"))
    character = escape[0].decode("unicode_escape")
    return character.encode("utf-8" if is_unicode else "latin-1", "replace")


def _with_specifiers(text: str, unit: str) -> str:
    host = socket.gethostname()
    values = {"%": "%", "n": f"{unit}.service", "N": unit, "p": unit, **_FOLDERS}
    values |= {"H": host, "l": host.partition(".")[0]}
    return re.sub("%(.)", lambda found: values.get(found[1], found[0]), text)


def _with_variables(
    words: Sequence[str], environment: Mapping[str, SettingInFile]
) -> Iterator[str]:
    values = {name: setting.text for name, setting in environment.items()} | {"$": "$"}
    for word in words:
        if re.fullmatch(r"\$\w+", word):
            yield from (re.sub(r"\\(.)", r"\1", part) for part in _split(values.get(word[1:], "")))
        else:
            yield re.sub(r"\$(\$|\{\w+})", lambda found: values.get(found[1].strip("{}"), ""), word)
