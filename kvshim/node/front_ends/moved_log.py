"""Starts a front end on the data directory of a member whose log has moved to PostgreSQL.

`member.json` records this, rather than a flag: the same command line or systemd unit keeps working.
Used while the directory is locked.
"""

import re
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.base.errors import StartupError, os_errors_as
from kvshim.cluster.membership.detected_address import DetectedAddress
from kvshim.config.checks import check_front_end
from kvshim.config.datastore_url import SCHEMA_DEFAULT, split_schema
from kvshim.config.model import Config
from kvshim.config.url import Scheme, Url
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.member_file import (
    Began,
    MemberNote,
    MoveNote,
    change_member,
    read_member,
    write_member,
)
from kvshim.store.backend.own_files import LOG, MOVE_COPY, PKI, STORE

KEPT_FOLDER: Final = "before-move"
"""Holds the member's old files until the operator removes them."""

COPY_NAME: Final = "kv-move.tmp"
"""The copy of the store that is sent to the database. A crash may leave it."""

_MOVED_FILES: Final = (LOG, STORE, MOVE_COPY, PKI, re.compile(r"joined\.json(\.tmp)?"))


def recorded_move(directory: Path) -> MoveNote | None:
    """Return the recorded move, if its outcome is unknown. Raises `StartupError`."""
    note = read_member(directory)
    if note is None or not note.log_move.id or note.log_move.is_done:
        return None
    return note.log_move


def record_move(directory: Path, move: str, address: str, *, moved: bool) -> None:
    """Record durably that the log is moving to `address`, or has `moved`. Raises `StorageError`."""
    change_member(directory, lambda note: replace(note, log_move=MoveNote(move, address, moved)))


def forget_move(directory: Path) -> None:
    """Forget a move that was aborted. Raises `StorageError`."""

    def change(note: MemberNote) -> MemberNote:
        return note if note.log_move.is_done else replace(note, log_move=MoveNote())

    with suppress(OSError):
        remove_database(directory / COPY_NAME)
    if recorded_move(directory) is not None:
        change_member(directory, change)


def follow_moved_log(config: Config, directory: Path) -> Config:
    """The configuration of the node that starts here; a member's old files are moved aside.

    Raises `StartupError`, `ConfigError`.
    """
    note = read_member(directory)
    if note is None or not note.log_move.is_done:
        return config
    if note.began is not Began.CACHE:
        _move_old_files(directory)
        cache = MemberNote(began=Began.CACHE, generation=1, log_move=replace(note.log_move, id=""))
        if DetectedAddress(directory, config).covers(note.peer_urls):
            cache = replace(cache, detected_peer_urls=note.detected_peer_urls)
        write_member(directory, cache)
    config = _with_detected_address(config, directory)
    if not config.datastore_endpoint:
        return as_front_end(config, note.log_move.address)
    _, schema = split_schema(note.log_move.address)
    needs_schema_flag = schema != SCHEMA_DEFAULT
    if needs_schema_flag and config.datastore_schema == SCHEMA_DEFAULT:
        raise StartupError(
            f"the log of {directory} was moved to schema {schema}: pass --datastore-schema={schema}"
        )
    return config


def as_front_end(config: Config, address: str) -> Config:
    """A member's configuration, changed for a front end. Raises `ConfigError`."""
    url, schema = split_schema(address)
    changed = replace(
        config,
        datastore_endpoint=url,
        datastore_schema=schema,
        initial_cluster=(),
        listen_peer_urls=tuple(map(_with_tls, config.listen_peer_urls)),
        initial_advertise_peer_urls=tuple(map(_with_tls, config.initial_advertise_peer_urls)),
    )
    check_front_end(changed)
    return changed


def _with_detected_address(config: Config, directory: Path) -> Config:
    """Keep the member's peer address, which firewalls allow, instead of a random port."""
    url = DetectedAddress(directory, config).current(peer_urls=None)
    if url is None:
        return config
    if not config.peer_urls_given:
        config = replace(config, listen_peer_urls=(url,), peer_urls_given=True)
    return replace(config, initial_advertise_peer_urls=(url,), advertise_peer_urls_given=True)


def _with_tls(url: Url) -> Url:
    return url if url.is_unix else replace(url, scheme=Scheme.HTTPS)


def _move_old_files(directory: Path) -> None:
    """Move the old files away. If a crash interrupts it, the next start moves the rest."""
    from kvshim.store.backend.kept_files import make_folders, move_files

    kept = directory / KEPT_FOLDER
    with os_errors_as(StartupError, f"cannot move the member's old data to {kept}"):
        make_folders(kept)
        move_files(directory, kept, *_MOVED_FILES)
