"""Reads and updates the service's environment file, preserving the operator's own lines.

Only the lines of given settings change. New settings are appended. Every command imports this
module, so the tables of flags are loaded only where they are needed.
"""

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.base.text import shell
from kvshim.config.backup_url import BackupUrl
from kvshim.config.errors import ConfigError
from kvshim.config.normalize import CONFIG_FILE_VARIABLE, normalize_variable, resolve_data_dir
from raft.text_files import read_text

VARIABLES: Final = Path("/etc/default/kvshim")

SERVICE_DATA_DIR: Final = Path("/var/lib/kvshim")
"""The unit's data directory, unless the variables name another one."""

SERVICE_BACKUP_DIR: Final = Path("/var/backups/kvshim")
"""The backup folder that a migration uses by default. Each machine has its own."""

_QUOTED: Final = re.compile(r"""(?:'([^']*)'|"((?:[^"\\]|\\.)*)")[ \t]*""", re.DOTALL)
_ASSIGNMENT: Final = re.compile(
    rf"[ \t]*(\w+)[ \t]*=[ \t]*(?P<quoted>(?:{_QUOTED.pattern})*)(?P<bare>(?:[^\\\n]|\\.)*)",
    re.DOTALL,
)
"""Quotes count only at the start of a value, and may span lines."""
_LINE: Final = re.compile(rf"(?:{_ASSIGNMENT.pattern}|[^\n]*)(?:\n|\Z)", re.DOTALL)
_PLAIN: Final = re.compile(r"[\w@%+=:,./\[\]-]*", re.ASCII)
_ESCAPED: Final = re.compile(r'["\\$`]')
_ESCAPE: Final = re.compile(r'\\\n|\\(["\\$`])')
_BARE_ESCAPE: Final = re.compile(r"\\\n|\\(.)|[ \t]+\Z")


def is_service_backup_dir(url: str) -> bool:
    """Does a backup destination name `SERVICE_BACKUP_DIR`?"""
    return BackupUrl(url).written_path == SERVICE_BACKUP_DIR


def service_variables() -> dict[str, str]:
    """The service's variables; empty without a service, or if the file cannot be read."""
    try:
        return variables_in(variables_text(VARIABLES))
    except OSError:
        return {}


def is_service_unreadable() -> bool:
    """Does the service have variables that this user may not read, as with credentials?"""
    return os.path.exists(VARIABLES) and not os.access(VARIABLES, os.R_OK)


def variables_text(path: Path) -> str:
    """Read a file of variables, and keep invalid bytes, as in a comment. Raises `OSError`."""
    return read_text(path, errors="surrogateescape")


def service_setting(flag: str) -> str:
    """A setting as the service's node reads it; empty if it is not given."""
    from kvshim.config.flag_tables import BY_NAME, env_name

    variable = service_variables().get(env_name(BY_NAME[flag]), "")
    return _in_config_file(flag) or normalize_variable(variable)


def is_node_of_setup() -> bool:
    """Has `kvshim setup` made the service?"""
    from kvshim.config.model import SetupFor

    return service_setting("setup-for") not in ("", SetupFor.NONE.value)


def backup_command(destination: Path | str) -> tuple[str, str]:
    """The command that turns on the service's backups, and where to run it."""
    if is_node_of_setup():
        return f"kvshim setup --backup-to={shell(destination)}", "on one member"
    return f"kvshim install-service --backup-to={shell(destination)}", "on every member"


def service_data_dir() -> Path:
    """The service's data directory."""
    return Path(_in_config_file("data-dir") or data_dir_of_variables())


def is_service_data_dir(data_dir: Path) -> bool:
    return os.path.realpath(data_dir) == os.path.realpath(service_data_dir())


def data_dir_of_variables() -> Path:
    """The directory that the service uses, or used, without a config file."""
    given = service_variables().get("ETCD_DATA_DIR", "")
    if not (value := normalize_variable(given)):
        return SERVICE_DATA_DIR
    try:
        return resolve_data_dir("ETCD_DATA_DIR", given, value)
    except ConfigError, OSError:  # the node reports that; a command may be about another node
        return Path(value)


def _in_config_file(flag: str) -> str:
    if path := normalize_variable(service_variables().get(CONFIG_FILE_VARIABLE, "")):
        from kvshim.config.config_file import load_config_file

        with suppress(ConfigError):
            settings, _ = load_config_file(Path(path))
            return settings.texts.get(flag, "")
    return ""


def variables_in(text: str) -> dict[str, str]:
    """Parse a file of variables as systemd does."""
    assignments = map(_ASSIGNMENT.match, _lines(text))
    return {match[1]: _value(match) for match in assignments if match}


def _value(assignment: re.Match[str]) -> str:
    quoted = _QUOTED.findall(assignment["quoted"])
    start = "".join(single or _ESCAPE.sub(r"\1", double) for single, double in quoted)
    return start + _BARE_ESCAPE.sub(r"\1", assignment["bare"])


def with_variables(text: str, variables: Mapping[str, str]) -> str:
    """The file's text with new values, each replacing the variable's first assignment."""
    missing = dict(variables)
    lines = []
    for line in _lines(text):
        found = _ASSIGNMENT.match(line)
        if found is None or found[1] not in variables:
            lines.append(line)
        elif found[1] in missing:
            lines.append(_assigned(found[1], missing.pop(found[1])))
    return "".join([*lines, *(_assigned(*each) for each in missing.items())])


def _lines(text: str) -> Iterator[str]:
    """Lines including their newline. Those of one assignment are joined."""
    terminated = "".join(f"{line}\n" for line in text.splitlines())
    return (line[0] for line in _LINE.finditer(terminated) if line[0])


def _assigned(name: str, value: str) -> str:
    """An assignment as `systemd.exec(5)` reads an `EnvironmentFile=`."""
    if _PLAIN.fullmatch(value):
        return f"{name}={value}\n"
    escaped = _ESCAPED.sub(r"\\\g<0>", value)
    return f'{name}="{escaped}"\n'
