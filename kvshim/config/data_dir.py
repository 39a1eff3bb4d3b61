"""Chooses the node's data directory. Looks only at which files exist."""

import os
from pathlib import Path

from kvshim.base.launch import in_container
from kvshim.base.text import shell
from kvshim.config.errors import ConfigError
from kvshim.config.model import Config
from kvshim.config.normalize import resolve_data_dir
from kvshim.config.settings import NoticeKind, Settings, SettingWarning


def build_data_dir(settings: Settings) -> Path:
    """The given directory. Else NAME.kvshim, unless only etcd's default, NAME.etcd, exists.

    An empty NAME.etcd may be a container's volume, and a dangling link a disk that is not mounted.
    """
    if settings.text("data-dir"):
        return _named_by(settings, "data-dir")
    own, of_etcd = _named_by(settings, "name", ".kvshim"), _default_of_etcd(settings)
    return own if of_etcd is None or os.path.lexists(own) else of_etcd


def unused_data_notices(settings: Settings, config: Config, *, joins: bool) -> list[SettingWarning]:
    """Warn of data in NAME.etcd beside NAME.kvshim, which 0.5.0 created without looking.

    A container runs one node, so there the data under any other name was probably its own. Raises
    `ConfigError` if it would found a cluster beside that.
    """
    if settings.text("data-dir"):
        return []
    used, is_container = config.data_dir, in_container() and os.access(".", os.X_OK)
    named = [*Path().glob("*.kvshim"), *Path().glob("*.etcd")] if is_container else []
    others = [
        other
        for other in sorted(set(filter(None, (_default_of_etcd(settings), *named))))
        if os.path.realpath(other) != os.path.realpath(used) and _has_data(other)
    ]
    state = config.initial_cluster_state
    may_found = not joins and not config.datastore_endpoint and state is not state.without_founding
    if others and is_container and may_found and not _has_data(used):
        raise ConfigError(
            f"{used} is empty, but {others[0]} holds the data of a node with another --name: pass"
            f" {shell(f'--data-dir={others[0]}')} to continue with that data, or"
            f" {shell(f'--data-dir={used}')} to begin an empty cluster"
        )
    return [_ignored(other, used) for other in others]


def _has_data(directory: Path) -> bool:
    """Of etcd, of a member, of a node that has only joined, or of an import."""
    names = "member", "member.json", "raft.db", "joined.json", "kv-1.db"
    return any(os.path.exists(directory / name) for name in names)


def _ignored(other: Path, used: Path) -> SettingWarning:
    reason = (
        f"this node uses {used}, and ignores the data in {other}: pass"
        f" {shell(f'--data-dir={used}')} or {shell(f'--data-dir={other}')} to choose"
    )
    return SettingWarning(NoticeKind.ADVICE, "--data-dir", reason)


def _default_of_etcd(settings: Settings) -> Path | None:
    """If it exists. etcd keeps any quotes around the name."""
    name = settings.text("name")
    paths = (Path(f"{each}.etcd") for each in (settings.as_given.get("name", name), name))
    return next((x for x in paths if os.path.lexists(x) and not os.path.isfile(x)), None)


def _named_by(settings: Settings, flag: str, suffix: str = "") -> Path:
    value = settings.text(flag)
    given = settings.as_given.get(flag, value)
    return resolve_data_dir(settings.spelled(flag), given + suffix, value + suffix)
