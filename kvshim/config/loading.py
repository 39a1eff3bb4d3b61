"""Loads the `Config` from a command line and an environment, in etcd's order of precedence.

Flags override the environment, and a config file replaces both. Reads the config file, and checks
whether the data directory is empty.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from kvshim.config.arguments import parse_arguments
from kvshim.config.build import build
from kvshim.config.checks import check
from kvshim.config.config_file import load_config_file
from kvshim.config.data_dir import unused_data_notices
from kvshim.config.dispositions import resolve_flags
from kvshim.config.environment import (
    apply_environment,
    given_variables,
    own_variables,
)
from kvshim.config.flag import SIZES
from kvshim.config.model import Config
from kvshim.config.normalize import (
    CONFIG_FILE_VARIABLE,
    expand_path,
    normalize_names,
    normalize_variable,
)
from kvshim.config.protections import dropped_protections
from kvshim.config.settings import NoticeKind, Settings, SettingWarning
from kvshim.config.values import parse_size


@dataclass(frozen=True, slots=True)
class LoadedConfig:
    """A configuration that can run, and the warnings to log once the logger is open."""

    config: Config
    notices: tuple[SettingWarning, ...]
    given: Mapping[str, object]
    """Settings that differ from their defaults, by the names of the flags."""


@dataclass(frozen=True, slots=True)
class HelpWanted:
    """`--help` was among the arguments."""


@dataclass(frozen=True, slots=True)
class VersionWanted:
    """`--version` was among the arguments."""


Outcome = LoadedConfig | HelpWanted | VersionWanted


def load(argv: Sequence[str], environ: Mapping[str, str], *, joins: bool = False) -> Outcome:
    """Load all settings. Raises UsageError or ConfigError, each with one sentence.

    A node that `joins` a cluster may have no data, regardless of `--initial-cluster-state`.
    """
    parsed = parse_arguments(argv)
    if parsed.wants_help:
        return HelpWanted()
    if parsed.settings.flag("version"):
        return VersionWanted()
    environ = normalize_names(environ)
    named = own_variables(environ) | {f"--{n}": text for n, text in parsed.settings.texts.items()}
    settings, notices = _read_sources(parsed.settings, environ)
    named |= {each.name: "set" for each in notices if each.kind is NoticeKind.UNRECOGNIZED_KEY}
    notices += _value_notices(settings)
    notices += resolve_flags(settings)
    config = build(settings, notices)
    notices += check(config, settings, joins=joins)
    notices += unused_data_notices(settings, config, joins=joins)
    config = replace(config, dropped_protections=(*dropped_protections(config, settings, named),))
    return LoadedConfig(config, tuple(notices), settings.for_log())


def unchecked_settings(argv: Sequence[str], environ: Mapping[str, str]) -> Settings:
    """The settings as they were given. Raises as `load` does if they cannot be read."""
    return _read_sources(parse_arguments(argv).settings, normalize_names(environ))[0]


def _read_sources(
    settings: Settings, environ: Mapping[str, str]
) -> tuple[Settings, list[SettingWarning]]:
    text = settings.text("config-file") or normalize_variable(environ.get(CONFIG_FILE_VARIABLE, ""))
    if not text:
        return settings, apply_environment(settings, environ)
    path = expand_path(text)
    from_file, notices = load_config_file(path)
    ignored = [f"--{name}" for name in settings.texts if name != "config-file"]
    ignored += [name for name in given_variables(environ) if name != CONFIG_FILE_VARIABLE]
    if ignored:
        reason = f"the config file {path} is the only source of settings"
        notices.insert(0, SettingWarning(NoticeKind.IGNORED_FOR_FILE, ", ".join(ignored), reason))
    return from_file, notices


def _value_notices(settings: Settings) -> list[SettingWarning]:
    reason = "quotes, white space or a comment around the value were removed"
    notices = [
        SettingWarning(NoticeKind.ADVICE, settings.spelled(name), reason)
        for name in settings.as_given
    ]
    for name in sorted(SIZES & settings.texts.keys()):
        text = settings.text(name)
        if (size := parse_size(text)) is not None:
            notices.append(
                SettingWarning(NoticeKind.ADVICE, settings.spelled(name), f"{text} is {size} bytes")
            )
    return notices
