"""The service's settings as a node's flags, and whether its directory holds data."""

from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path

from kvshim.base.errors import KvshimError
from kvshim.config.arguments import parse_arguments
from kvshim.config.backup_url import absolute_destination
from kvshim.config.environment import as_flags
from kvshim.config.errors import UsageError
from kvshim.config.flag_tables import BY_NAME, env_name
from kvshim.config.loading import LoadedConfig, load
from kvshim.config.model import Config
from kvshim.config.normalize import CONFIG_FILE_VARIABLE, expand_path, normalize_variable
from kvshim.config.service_variables import (
    SERVICE_DATA_DIR,
    VARIABLES,
    service_data_dir,
    service_variables,
)
from raft.paths import exists, is_dir


def is_installed() -> bool:
    """Does the service have settings on this machine?"""
    return exists(VARIABLES)


def uses_data_dir(data_dir: Path) -> bool:
    """Would the service start a node there? A config file without data-dir means the default."""
    used = service_data_dir()
    with suppress(KvshimError):
        used = config_of(with_service_settings([])).data_dir
    return used.resolve() == data_dir.resolve()


def holds_data(directory: Path) -> bool:
    return any(exists(directory / name) for name in ("raft.db", "joined.json"))


def holds_unserved_import(directory: Path) -> bool:
    """Has it only a store that no node has served? Raises `KvshimError`.

    A node enters its members into the store before it serves.
    """
    from kvshim.store.apply.members import META_NAME
    from kvshim.store.backend.member_file import read_member
    from kvshim.store.backend.paged_reader import PagedReader, store_in

    if not is_dir(directory) or holds_data(directory) or (path := store_in(directory)) is None:
        return False
    if (note := read_member(directory)) is not None and note.member_id:
        return False
    with closing(PagedReader(path)) as store:
        return not store.is_unused() and not store.meta(META_NAME)


def with_service_settings(flags: Sequence[str]) -> list[str]:
    """The flags, with the service's current settings, so that all are validated together."""
    kept = service_variables()
    given = parse_arguments(flags).settings
    file = normalize_variable(kept.get(CONFIG_FILE_VARIABLE, ""))
    if file and given.texts and not given.given("config-file"):
        raise UsageError(f"the service reads all its settings from {file}: change them there")
    for name in given.texts:
        kept.pop(env_name(BY_NAME[name]), None)
    if not given.given("data-dir") and not given.given("config-file"):
        kept.setdefault(env_name(BY_NAME["data-dir"]), str(SERVICE_DATA_DIR))
    return as_flags(flags, kept)


def settings_in(flags: Sequence[str]) -> dict[str, str]:
    """The flags by name, with absolute paths."""
    return {n: absolute(n, text) for n, text in parse_arguments(flags).settings.texts.items()}


def saved_settings() -> dict[str, str]:
    """The service's settings by flag, with its data directory even if they name none."""
    return settings_in(with_service_settings([]))


def config_of(flags: Sequence[str], variables: Mapping[str, str] | None = None) -> Config:
    """Raises `KvshimError` if a node that has data could not start with these flags."""
    flags, url = with_url_as_variable(flags)
    loaded = load(flags, {**(variables or {}), **url}, joins=True)
    if not isinstance(loaded, LoadedConfig):
        raise UsageError("pass --help or --version alone")
    return loaded.config


def with_url_as_variable(flags: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Flags and variables for `load`: a URL that came from a variable may hold a password."""
    texts = parse_arguments(flags).settings.texts
    variables = {"KVSHIM_DATASTORE_ENDPOINT": texts.pop("datastore-endpoint", "")}
    return [f"--{name}={text}" for name, text in texts.items()], variables


def absolute(name: str, text: str) -> str:
    """Make a path absolute, since the service has another working directory."""
    if name == "backup-to":
        return absolute_destination(text)
    is_path = text and name.endswith(("-file", "-dir"))
    return str(expand_path(text).absolute()) if is_path else text
