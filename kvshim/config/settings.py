"""The settings as given: one text for each flag, its source, and typed access by name.

`arguments`, `environment` and `config_file` fill a `Settings`. `build` and `checks` read it. Texts
are checked when they are set, so reading them never fails.
"""

from dataclasses import dataclass, field
from enum import Enum

from kvshim.config.datastore_url import without_secrets
from kvshim.config.errors import ConfigError
from kvshim.config.feature_gates import KNOWN_GATES
from kvshim.config.flag import Disposition, Flag, Kind, Section, check_text, int_value
from kvshim.config.flag_tables import BY_NAME, RETIRED_BY_NAME, env_name
from kvshim.config.normalize import check_utf8, normalize_value, normalize_variable
from kvshim.config.url import Url, parse_urls
from kvshim.config.values import parse_bool, parse_duration, parse_gates, parse_strings

SECRET_FLAGS = frozenset({"discovery-password", "discovery-user"})
"""They have no effect, and their values are never shown."""

_DATABASE = "datastore-endpoint"


class SettingSource(Enum):
    FLAG = "flag"
    ENVIRONMENT = "environment"
    FILE = "config file"


class NoticeKind(Enum):
    """The kinds of notices about settings. None of them stops the node."""

    NO_EFFECT = "no effect"
    RENAMED = "renamed"
    UNRECOGNIZED_VARIABLE = "unrecognized variable"
    UNRECOGNIZED_KEY = "unrecognized key"
    IGNORED_FOR_FILE = "ignored for the config file"
    ADVICE = "advice"


@dataclass(frozen=True, slots=True)
class SettingWarning:
    """One notice. `name` is a flag, a variable or a key. `reason` completes the sentence."""

    kind: NoticeKind
    name: str
    reason: str


@dataclass(slots=True)
class Settings:
    """Cleaned texts by flag name. A flag that is not given reads as its default."""

    texts: dict[str, str] = field(default_factory=dict, repr=False)
    sources: dict[str, SettingSource] = field(default_factory=dict)
    as_given: dict[str, str] = field(default_factory=dict, repr=False)
    """The original texts, where cleaning changed them."""
    allowed_cns: tuple[str, ...] = ()
    """`allowed-cn` of client-transport-security: a key of the config file without a flag."""

    def give(self, flag: Flag, text: str, source: SettingSource) -> None:
        """Set a flag's text. Raises ValueError with the reason if it is not a value of the flag."""
        value = (
            normalize_variable(text)
            if source is SettingSource.ENVIRONMENT
            else normalize_value(text)
        )
        check_utf8(value)
        check_text(flag, value)
        self.texts[flag.name] = value
        if value != text:
            self.as_given[flag.name] = text
        self.sources[flag.name] = source

    def given(self, name: str) -> bool:
        return name in self.texts

    def spelled(self, name: str) -> str:
        """The setting as the operator wrote it: `--flag`, the variable or the key."""
        match self.sources.get(name):
            case SettingSource.ENVIRONMENT:
                return env_name(BY_NAME[name])
            case _:
                return f"--{name}"

    def for_log(self) -> dict[str, object]:
        """Given settings by the names of the flags, as JSON values, without secrets."""
        return {
            name: without_secrets(self.text(name)) if name == _DATABASE else self._json_value(name)
            for name in self.texts
            if BY_NAME[name].section is not Section.RETIRED and name not in SECRET_FLAGS
        }

    def meaning(self, name: str) -> object:
        """The value of a setting, which is equal for all of its spellings."""
        match BY_NAME[name].kind:
            case Kind.DURATION:
                return self.nanoseconds(name)
            case Kind.GATES:
                return self.gates()
            case _:
                return self._json_value(name)

    def _json_value(self, name: str) -> object:
        match BY_NAME[name].kind:
            case Kind.BOOL:
                return self.flag(name)
            case Kind.INT | Kind.UINT | Kind.INT64 | Kind.UINT64 | Kind.UINT32:
                return self.number(name)
            case Kind.URLS:
                return list(map(str, self.urls(name)))
            case Kind.STRINGS:
                return list(self.strings(name))
            case _:
                return self.text(name)

    def text(self, name: str) -> str:
        return self.texts.get(name, BY_NAME[name].default)

    def flag(self, name: str) -> bool:
        return parse_bool(self.text(name))

    def number(self, name: str) -> int:
        return int_value(BY_NAME[name], self.text(name))

    def nanoseconds(self, name: str) -> int:
        return parse_duration(self.text(name))

    def seconds(self, name: str) -> float:
        return self.nanoseconds(name) / 1e9

    def urls(self, name: str) -> tuple[Url, ...]:
        """A list of URLs. An empty text means the flag's default, as in etcd."""
        text = self.text(name) or BY_NAME[name].default
        return parse_urls(text) if text else ()

    def strings(self, name: str) -> tuple[str, ...]:
        return parse_strings(self.text(name))

    def unique_strings(self, name: str) -> tuple[str, ...]:
        return tuple(sorted(set(self.strings(name))))

    def gates(self) -> dict[str, bool]:
        return parse_gates(self.text("feature-gates"), KNOWN_GATES)


def ignored_value(flag: Flag, spelled: str, reason: ValueError) -> SettingWarning | None:
    """The warning for a malformed variable or key that etcd no longer reads; else None."""
    if flag.name not in RETIRED_BY_NAME or flag.disposition is Disposition.REFUSED:
        return None
    text = f"its value is invalid ({reason}) and is ignored, as in etcd 3.7"
    return SettingWarning(NoticeKind.NO_EFFECT, spelled, text)


def value_error(flag: Flag, spelled: str, text: str, reason: ValueError) -> ConfigError:
    if flag.name in (_DATABASE, *SECRET_FLAGS):
        return ConfigError(f"invalid value for {spelled}: {reason}")
    return ConfigError(f'invalid value "{text}" for {spelled}: {reason}')
