"""Reads `--config-file`: a YAML file with etcd's keys, which replaces flags and environment.

Keys are the names of flags, in any case. TLS files belong to `client-transport-security` and
`peer-transport-security`, socket options to `socket-options`. Durations are whole nanoseconds, as
in etcd, or texts such as "10m", which etcd refuses. A value is its literal text, unless the setting
is a number or a bool: those are read as etcd's YAML library reads them.
"""

import os
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from kvshim.config.errors import ConfigError
from kvshim.config.flag import Disposition, Flag, Kind
from kvshim.config.flag_tables import BY_NAME, nearest, nearest_of
from kvshim.config.settings import (
    NoticeKind,
    Settings,
    SettingSource,
    SettingWarning,
    ignored_value,
    value_error,
)
from kvshim.config.values import parse_int
from kvshim.config.yaml_text import Scalar, Value, read_yaml
from raft.text_files import read_text

_CLIENT_TLS = "client-transport-security"
_PEER_TLS = "peer-transport-security"

_SECTIONS: Mapping[str, Mapping[str, str]] = {
    _CLIENT_TLS: {
        "cert-file": "cert-file",
        "key-file": "key-file",
        "client-cert-file": "client-cert-file",
        "client-key-file": "client-key-file",
        "client-cert-auth": "client-cert-auth",
        "trusted-ca-file": "trusted-ca-file",
        "auto-tls": "auto-tls",
        "allowed-hostname": "client-cert-allowed-hostname",
    },
    _PEER_TLS: {
        "cert-file": "peer-cert-file",
        "key-file": "peer-key-file",
        "client-cert-file": "peer-client-cert-file",
        "client-key-file": "peer-client-key-file",
        "client-cert-auth": "peer-client-cert-auth",
        "trusted-ca-file": "peer-trusted-ca-file",
        "auto-tls": "peer-auto-tls",
        "allowed-cn": "peer-cert-allowed-cn",
        "allowed-hostname": "peer-cert-allowed-hostname",
        "skip-client-san-verification": "peer-skip-client-san-verification",
    },
    "socket-options": {"reuse-port": "socket-reuse-port", "reuse-address": "socket-reuse-address"},
    "discovery-config": {"token": "discovery-token", "endpoints": "discovery-endpoints"},
}
_SECTION_OF = {flag: section for section, keys in _SECTIONS.items() for flag in keys.values()}
_NEVER_KEYS = frozenset({"config-file", "version"})

_YAML_TRUE = frozenset({"y", "yes", "on"})
_YAML_FALSE = frozenset({"n", "no", "off"})
"""YAML's other spellings of true and false, in any case."""

_NUMBERS = frozenset({Kind.INT, Kind.UINT, Kind.INT64, Kind.UINT64, Kind.UINT32})
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]{1,3})?")


def load_config_file(path: Path) -> tuple[Settings, list[SettingWarning]]:
    """Read the file. Raises `ConfigError`, which names the file and the mistake."""
    try:
        document = read_yaml(read_text(path), _meaning)
    except OSError as error:
        raise ConfigError(f"cannot read the config file {path}: {error.strerror}") from None
    except ValueError as reason:
        raise ConfigError(f"the config file {path} is not valid YAML: {reason}") from None
    if document is None:
        document = {}
    if not isinstance(document, dict):
        raise ConfigError(
            f"the config file {path} must be a mapping of keys to values, such as 'name: a'"
        )
    settings, notices = _FileReader(path).read(document)
    if not document:
        notices.append(
            SettingWarning(NoticeKind.ADVICE, "--config-file", f"{path} contains no settings")
        )
    return settings, notices


class _FileReader:
    """Reads one document. Keeps the path for messages, and collects settings and notices."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._settings = Settings()
        self._notices: list[SettingWarning] = []

    def read(self, document: Mapping[str, Value]) -> tuple[Settings, list[SettingWarning]]:
        for name, value in _in_lower_case(document, _case_sensitive_keys(document)).items():
            if name in _SECTIONS:
                self._section(name, value)
            elif name in BY_NAME and name not in _SECTION_OF and name not in _NEVER_KEYS:
                self._set(name, BY_NAME[name], value)
            else:
                self._unrecognized(name, _hint(name))
        return self._settings, self._notices

    def _section(self, section: str, value: Value) -> None:
        if value is None:
            return
        if not isinstance(value, dict):
            raise ConfigError(f"{section} in {self._path} must be a mapping of keys to values")
        keys = _SECTIONS[section]
        for key, item in _in_lower_case(value).items():
            name = f"{section}.{key}"
            if key in keys:
                self._set(name, BY_NAME[keys[key]], item)
            elif section == _CLIENT_TLS and key == "allowed-cn":
                self._settings.allowed_cns = tuple(filter(None, _text(name, item).split(",")))
            else:
                guess = nearest_of(key, keys)
                hint = f"did you mean {section}.{guess}?" if guess else "etcd has no such key"
                self._unrecognized(name, hint)

    def _set(self, key: str, flag: Flag, value: Value) -> None:
        if value is None:
            return
        text = _flag_text(key, flag, value)
        if not text and (flag.kind is Kind.CHOICE or flag.disposition is Disposition.REFUSED):
            return
        try:
            self._settings.give(flag, text, SettingSource.FILE)
        except ValueError as reason:
            if (notice := ignored_value(flag, key, reason)) is None:
                raise value_error(flag, f"{key} in {self._path}", text, reason) from None
            self._notices.append(notice)

    def _unrecognized(self, key: str, hint: str) -> None:
        self._notices.append(SettingWarning(NoticeKind.UNRECOGNIZED_KEY, key, hint))


def _in_lower_case(mapping: Mapping[str, Value], exempt: Collection[str] = ()) -> dict[str, Value]:
    """etcd matches keys in any case. If a key is also there in lower case, that one wins."""
    return {
        key if key.lower() in mapping or key.lower() in exempt else key.lower(): value
        for key, value in mapping.items()
    }


def _case_sensitive_keys(document: Mapping[str, Value]) -> Collection[str]:
    """Keys that must be in lower case, because data exists in the directory used without them.

    0.2.0 ignored `Data-Dir` and `Name`. Applying them would create an empty cluster.
    """
    if document.get("data-dir") is not None:
        return ()
    name = _text("name", document.get("name")) or BY_NAME["name"].default
    return ("data-dir", "name") if os.path.exists(f"{name}.kvshim/raft.db") else ()


def _meaning(key: str, value: Value) -> object:
    """The parsed value, for comparing spellings; the value itself if it cannot be parsed."""
    if isinstance(value, dict):
        return {inner: _meaning(f"{key}.{inner}", item) for inner, item in value.items()}
    section, _, last = key.lower().rpartition(".")
    flag = BY_NAME.get(_SECTIONS.get(section, {}).get(last, key.lower()))
    if flag is None or value is None:
        return value.text if isinstance(value, Scalar) else value
    settings = Settings()
    try:
        settings.give(flag, _flag_text(key, flag, value), SettingSource.FILE)
    except ValueError:
        return value
    return settings.meaning(flag.name)


def _hint(name: str) -> str:
    if name in _SECTION_OF:
        return f"it belongs under {_SECTION_OF[name]}"
    if name in _NEVER_KEYS:
        return "it belongs on the command line"
    guess = nearest(name, _SECTIONS)
    return f"did you mean {guess}?" if guess else "no setting has this name"


def _text(key: str, value: Value) -> str:
    match value:
        case None:
            return ""
        case Scalar():
            return value.text
        case list():
            return ",".join(_text(key, item) for item in value)
        case dict():
            raise ConfigError(f"{key} must be a single value or a list")


def _flag_text(key: str, flag: Flag, value: Value) -> str:
    """A value in the command line's spelling, where YAML's differs."""
    text = _text(key, value)
    if not isinstance(value, Scalar) or not value.is_plain:
        return text
    number = _whole_number(text)
    match flag.kind:
        case Kind.BOOL if text.lower() in _YAML_TRUE:
            return "true"
        case Kind.BOOL if text.lower() in _YAML_FALSE:
            return "false"
        case Kind.STRING if flag.default == "off" and text.lower() in {*_YAML_FALSE, "false"}:
            return "off"  # tools that rewrite YAML turn `off` into `false`
        case Kind.DURATION if number is not None:
            return f"{number}ns"
        case kind if kind in _NUMBERS and number is not None:
            return str(number)
        case _:
            return text


def _whole_number(text: str) -> int | None:
    """An integer, or a float without a fraction: Helm writes 8589934592 as 8.589934592e+09."""
    digits = text if text.startswith("_") else text.replace("_", "")
    with suppress(ValueError):
        return parse_int(digits, -(2**63), 2**64 - 1)
    if not _FLOAT.fullmatch(digits):
        return None
    from decimal import Decimal

    number = Decimal(digits)
    return int(number) if abs(number) < 2**64 and number == int(number) else None
