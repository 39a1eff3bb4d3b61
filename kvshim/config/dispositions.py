"""Resolves flags that are renamed, accepted without effect, or refused.

Replaces retired flags by their successors, adds one notice for each flag without effect, and stops
at the first refused flag. Changes only the given `Settings`.
"""

from kvshim.config import feature_gates
from kvshim.config.errors import ConfigError
from kvshim.config.etcd_server_flags import NO_DISCOVERY_TUNING
from kvshim.config.flag import Disposition, Flag, Kind
from kvshim.config.flag_tables import BY_NAME, RETIRED_BY_NAME
from kvshim.config.retired_flags import RetiredFlag
from kvshim.config.settings import NoticeKind, Settings, SettingSource, SettingWarning
from kvshim.config.values import parse_bool, parse_duration


def resolve_flags(settings: Settings) -> list[SettingWarning]:
    """Resolve every given flag by its disposition. Raises ConfigError for a refused flag."""
    notices: list[SettingWarning] = []
    warned_gates: set[str] = set()
    for name in list(settings.texts):
        flag = BY_NAME[name]
        match flag.disposition:
            case Disposition.REFUSED if _is_ignored_in_file(settings, name):
                notices.append(
                    SettingWarning(NoticeKind.NO_EFFECT, f"--{name}", NO_DISCOVERY_TUNING)
                )
            case Disposition.REFUSED:
                if not _asks_for_default(flag, settings.text(name)):
                    raise ConfigError(f"{settings.spelled(name)} is not supported: {flag.note}")
            case Disposition.ACCEPTED:
                if not _matches_default_off(flag, settings.text(name)):
                    notices.append(SettingWarning(NoticeKind.NO_EFFECT, f"--{name}", flag.note))
            case Disposition.SUPPORTED:
                retired = RETIRED_BY_NAME.get(name)
                if retired is not None:
                    notices.append(_replace_retired(settings, retired))
                    warned_gates.add(retired.gate or "")
    notices.extend(_gate_notices(settings, warned_gates))
    return notices


def _is_ignored_in_file(settings: Settings, name: str) -> bool:
    """etcd's sample config file has this key. etcd reads it only on the command line."""
    return name == "discovery-fallback" and settings.sources[name] is SettingSource.FILE


def _replace_retired(settings: Settings, retired: RetiredFlag) -> SettingWarning:
    old = retired.flag
    spelled, text = f"--{old.name}", settings.text(old.name)
    if retired.gate is not None:
        wins = retired.gate in settings.gates()
        if not wins:
            both = [settings.text("feature-gates"), f"{retired.gate}={text}"]
            _give_successor(settings, old, BY_NAME["feature-gates"], ",".join(filter(None, both)))
        if retired.gate in feature_gates.EFFECTS:
            return SettingWarning(NoticeKind.RENAMED, spelled, old.note)
        reason = f"{old.note}, and has no effect: {feature_gates.NOTES[retired.gate]}"
        return SettingWarning(NoticeKind.NO_EFFECT, spelled, reason)
    assert retired.successor is not None
    successor = BY_NAME[retired.successor]
    if settings.given(successor.name):
        reason = f"{old.note}, which is also set and takes precedence"
        return SettingWarning(NoticeKind.RENAMED, spelled, reason)
    _give_successor(settings, old, successor, text)
    if successor.disposition is Disposition.ACCEPTED:
        return SettingWarning(
            NoticeKind.NO_EFFECT, spelled, f"{old.note}, and has no effect: {successor.note}"
        )
    return SettingWarning(NoticeKind.RENAMED, spelled, old.note)


def _give_successor(settings: Settings, old: Flag, successor: Flag, text: str) -> None:
    settings.give(successor, text, settings.sources[old.name])


def _gate_notices(settings: Settings, warned: set[str]) -> list[SettingWarning]:
    return [
        SettingWarning(NoticeKind.NO_EFFECT, f"--feature-gates={name}", feature_gates.NOTES[name])
        for name, on in settings.gates().items()
        if on != feature_gates.KNOWN_GATES[name] and name in feature_gates.NOTES.keys() - warned
    ]


def _asks_for_default(flag: Flag, text: str) -> bool:
    match flag.kind:
        case Kind.BOOL:
            return parse_bool(text) == parse_bool(flag.default)
        case Kind.DURATION:
            return parse_duration(text) == parse_duration(flag.default)
        case _:
            return text == flag.default


def _matches_default_off(flag: Flag, text: str) -> bool:
    if flag.kind is not Kind.BOOL:
        return False
    return not parse_bool(flag.default) and not parse_bool(text)
