"""Converts etcd's folder `member` within its data directory, for a start or a command.

The folder is renamed last. Until then no version of kvshim serves, and etcd still has its data, so
an interrupted conversion is simply repeated. Blocks.
"""

import os
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from kvshim.advice import etcd_steps
from kvshim.advice.detection import own_machine
from kvshim.advice.machine import Machine
from kvshim.advice.node_setup import NodeSetup
from kvshim.advice.rejoining import JoinMethod
from kvshim.backup.layout.predecessors import store_predecessors
from kvshim.base.advice import Step, under
from kvshim.base.errors import KvshimError, StartupError, os_errors_as
from kvshim.base.files import rename_durably
from kvshim.config.url import parse_url
from kvshim.node.importing.earlier_data import read_earlier
from kvshim.node.importing.files import import_files
from kvshim.node.importing.in_place_rules import FoundData, check_command, preparation
from kvshim.node.importing.options import ImportOptions, ImportReport
from kvshim.recovery.offline.replacing import locked_to_replace, swapping
from kvshim.recovery.offline.second_writer import ALLOW_RUNNING, refuse_beside_writer
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.kept_files import kept_etcd_name
from kvshim.store.backend.member_file import MemberNote, write_member
from kvshim.store.backend.own_files import ETCD_FOLDER, has_etcd_folder
from kvshim.store.exchange.etcd_folder import holding_folder, read_folder
from kvshim.store.mvcc.store import Store

_CONNECT_SECONDS_MAX: Final = 3.0


@dataclass(frozen=True, slots=True)
class InPlaceRequest:
    """The options of a command that converts in place."""

    member: str = ""
    allows_running: bool = False
    replaces: bool = False
    copies: Sequence[Path] = ()
    """The directories of other members, of which one may be newer."""


@dataclass(frozen=True, slots=True)
class Converted:
    """What a command has done, and what its next steps depend on."""

    report: ImportReport
    joining: JoinMethod
    way_back: Sequence[Step]
    """To etcd."""


def is_in_place(source: Path, data_dir: Path) -> bool:
    """Is the source this data directory, or etcd's folder in it?"""
    return os.path.realpath(source) in map(os.path.realpath, (data_dir, data_dir / ETCD_FOLDER))


@contextmanager
def examined(path: Path, here: Machine) -> Iterator[tuple[DataDir, FoundData]]:
    """Lock out etcd and kvshim, and read the data of both. Raises `KvshimError`."""
    with holding_folder(path):
        try:
            etcd = read_folder(path)
        except KvshimError as error:
            raise _unusable(path, error, here) from error
        with locked_to_replace(path) as directory:
            with os_errors_as(StartupError, f"cannot read {path}"):
                earlier = read_earlier(directory)
            yield directory, FoundData(etcd, earlier, here)


def convert(
    directory: DataDir,
    found: FoundData,
    options: ImportOptions,
    on_step: Callable[[str], None],
    *,
    copies: Sequence[Path] = (),
    is_at_start: bool = False,
) -> tuple[ImportReport, Path]:
    """Returns the report, and the new name of etcd's folder. Raises `KvshimError`."""
    require_space(directory.path, found.etcd.size)
    options = replace(options, used_revision=found.earlier.revision if found.earlier else 0)
    note = MemberNote(converted_from=found.etcd.digest, converted_at_start=is_at_start)
    kept = kept_etcd_name(directory.path)

    def finish(store: Store) -> None:
        with store.write() as batch:
            store_predecessors(batch, found.earlier.predecessors if found.earlier else ())
        write_member(new, note)

    with swapping(directory.path, kept, on_step) as new:
        report = import_files([found.etcd.path, *copies], new, options, finish)
    return report, kept


def convert_by_command(
    path: Path, request: InPlaceRequest, options: ImportOptions, on_step: Callable[[str], None]
) -> Converted:
    """Convert, if the rules allow this command to. Raises `KvshimError`."""
    _require_folder(path)
    machine = own_machine(path, NodeSetup.recorded(path))
    with examined(path, machine) as (directory, found):
        check_command(found, request.member, replaces=request.replaces)
        if found.has_others and not request.allows_running:
            _refuse_running_members(found)
        if found.rival and not request.allows_running:
            refuse_beside_writer(directory, on_step)
        report, kept = convert(directory, found, options, on_step, copies=request.copies)
    return Converted(report, found.joining, etcd_steps.way_back(machine, kept))


def set_folder_aside(path: Path) -> Path:
    """Rename etcd's folder without converting it; returns its new name. Raises `KvshimError`."""
    _require_folder(path)
    with locked_to_replace(path), os_errors_as(StartupError, f"cannot write {path}"):
        kept = kept_etcd_name(path)
        rename_durably(path / ETCD_FOLDER, kept)
    return kept


def _require_folder(path: Path) -> None:
    if not has_etcd_folder(path):
        raise StartupError(
            f"cannot find {path / ETCD_FOLDER}: check --data-dir and its permissions. If that"
            " folder was already converted or set aside, start the node"
        )


def _unusable(path: Path, cause: KvshimError, here: Machine) -> StartupError:
    remedy = Step("let any restore or copy into that folder finish, or repeat it if it has failed")
    if isinstance(cause.__cause__, PermissionError):
        remedy = Step(f"make the node's user (ID {os.geteuid()}) the owner of all files in it")
    without = [*preparation(here), *etcd_steps.set_aside(here)]
    return StartupError(
        f"data directory {path} contains etcd's folder {ETCD_FOLDER}, which cannot be converted:"
        f" {cause}"
    ).with_advice([remedy, *under("if you do not need that folder", without)])


def _refuse_running_members(found: FoundData) -> None:
    """etcd answers none of kvshim's calls, so an open peer port counts as a sign of life.

    So does this member's own: the directory may be a copy.
    """
    running = [
        f"{found.name_of(each.id)} at {url}"
        for each in found.cluster.members
        for url in each.peer_urls
        if _accepts(url)
    ]
    if running:
        raise StartupError(
            f"members are still running, so nothing was changed: {', '.join(running)}. If one has"
            " already converted its data, join this node to it with an empty data directory."
            f" Otherwise stop all members first, or pass {ALLOW_RUNNING} if they are stopped"
        )


def _accepts(peer_url: str) -> bool:
    with suppress(OSError, ValueError):
        if not (url := parse_url(peer_url)).is_unix:
            socket.create_connection((url.host, url.port), _CONNECT_SECONDS_MAX).close()
            return True
    return False
