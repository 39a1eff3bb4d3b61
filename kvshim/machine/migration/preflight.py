"""Finds what would make a move fail, while the cluster still runs. Changes nothing."""

import os
import socket
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from kvshim.base.advice import Step, under
from kvshim.base.errors import KvshimError, StorageError
from kvshim.base.progress import Progress
from kvshim.base.text import shell
from kvshim.base.types import KeyRange
from kvshim.config.model import QUOTA_BYTES_DEFAULT
from kvshim.config.service_variables import VARIABLES, service_variables
from kvshim.config.url import ANYWHERE
from kvshim.machine.facts.service_settings import holds_unserved_import
from kvshim.machine.kubernetes.sources import StoreFiles, scratch_copy
from kvshim.machine.kubernetes.steps import (
    BY_HAND,
    Distribution,
    MigrationError,
    MigrationProcedure,
    original,
)
from kvshim.machine.migration.contents import api_server_hosts, api_server_names, clusters_in
from kvshim.machine.migration.way_back import ABANDONED
from kvshim.node.importing.importer import LARGE_REQUEST_BYTES, LARGE_VALUE_BYTES
from kvshim.node.importing.options import ImportChecks, ImportOptions
from kvshim.recovery.offline.import_staging import StagingError, check_unoccupied
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.kine import is_sqlite
from kvshim.store.backend.paged_reader import PagedReader
from raft.paths import exists, is_file

GIB: Final = 1 << 30
_UNITS: Final = Path("/etc/systemd/system")

_COPIES_ON_DISK: Final = 3
"""The store, the source's snapshot or a backup's copy, and that backup's verification."""


@dataclass(frozen=True, slots=True)
class TrialImport:
    """What an import into scratch space found."""

    keys: int
    revision: int
    size_bytes: int
    uid: str
    hosts: Sequence[str]
    warnings: Sequence[str] = ()
    flags: Mapping[str, str] = field(default_factory=dict)
    """See `needed_flags`."""
    damage: str = ""
    """See `ImportReport`."""

    def without_second_check(self, procedure: MigrationProcedure) -> MigrationProcedure:
        """The procedure, whose import relies on this trial's check of kine's file if it passed."""
        source = procedure.source
        if self.warnings or not isinstance(source, StoreFiles) or not is_sqlite(source.path):
            return procedure
        return replace(procedure, source=replace(source, is_checked=True))


def refuse_other_kvshim(found: Distribution, data_dir: Path, *, spares_import: bool) -> None:
    """`spares_import` allows an import that no node has served. Raises `KvshimError`."""
    try:
        if not (spares_import and holds_unserved_import(data_dir)):
            check_unoccupied(data_dir)
    except StagingError:
        taken = data_dir
    else:
        if not service_variables():
            return
        taken = VARIABLES
    paths = filter(exists, (VARIABLES, found.certificates, data_dir))
    moves = (shell("mv", "-T", "--backup=t", path, f"{path}{ABANDONED}") for path in paths)
    steps = [
        Step("on every server, turn it off", "systemctl disable --now kvshim"),
        Step("set its files aside there", " && ".join(moves)),
        Step("repeat this command"),
    ]
    raise MigrationError(f"{taken} belongs to a kvshim that {found.name} does not use").with_advice(
        under("if nothing else uses it", steps)
    )


def check_and_try(
    found: Distribution,
    procedure: MigrationProcedure,
    data_dir: Path,
    ports: Collection[int],
    progress: Progress,
) -> TrialImport:
    """For a node with this directory and these ports. Raises `KvshimError`."""
    _refuse_earlier_files(procedure)
    if mounted := next((path for path in procedure.kept if path.is_mount()), None):
        raise MigrationError(
            f"{mounted} is a mount point, which the steps cannot move aside: mount it elsewhere,"
            " and put a symbolic link in its place"
        )
    _refuse_read_only(procedure, data_dir)
    for port in sorted(set(ports) - set(procedure.freed_ports)):
        _require_free(port)
    estimate = 0
    with suppress(KvshimError):  # the trial then says why
        estimate = procedure.source.size_bytes()
    require_space(data_dir, _COPIES_ON_DISK * estimate)
    trial = try_import(found, procedure, progress, estimate)
    require_space(data_dir, _COPIES_ON_DISK * trial.size_bytes)
    return trial


def try_import(
    found: Distribution, procedure: MigrationProcedure, progress: Progress, size_bytes: int = 0
) -> TrialImport:
    # A damaged store still gets a plan. Its import then asks the user to accept the loss.
    options = ImportOptions(ImportChecks.TRIAL, 0, accept_lost_entries=True, progress=progress)
    try:
        with scratch_copy(procedure.source, options, size_bytes) as (store, report):
            clusters, size = clusters_in(store), store.path.stat().st_size
            flags = needed_flags(store, procedure.quota)
            # Without the endpoint reconciler, as under k0s's externalAddress, none has an address.
            running = api_server_hosts(store, found.prefix) or api_server_names(store, found.prefix)
    except KvshimError as error:
        advice = ". Another server may have the data: use its plan" if procedure.copies else ""
        if isinstance(error, StorageError):
            advice += ". The trial needs space for a copy of the store in /var/tmp, or in TMPDIR"
        raise MigrationError(f"the trial import failed: {error}{advice}") from None
    if found.prefix not in clusters:
        others = f", but has one under {', '.join(clusters)}" if clusters else ""
        raise MigrationError(
            f"{procedure.source} has no cluster under {found.prefix}{others}: check that"
            f" {found.name} runs with the settings in {found.files[-1]}"
        )
    hosts = running if procedure.hosts is None else procedure.hosts
    if procedure.hosts is None and not running:
        raise MigrationError(
            "the store has no readable lease of an API server, so the servers are unknown: check"
            f" that {found.name} runs on all; {BY_HAND}"
        )
    uid, loaded = clusters[found.prefix].uid, report.found
    return TrialImport(
        loaded.keys, loaded.revision, size, uid, hosts, report.warnings, flags, report.damage
    )


def needed_flags(store: PagedReader, quota: str = "") -> dict[str, str]:
    """The flags without which a node would refuse what the old store took, under its `quota`."""
    sizes = (row[-1] or 0 for row in store.entries(KeyRange(b"", None), store.revisions()[1]))
    flags = {
        "quota-backend-bytes": larger_quota(store.path.stat().st_size, quota) or quota,
        "max-request-bytes": LARGE_REQUEST_BYTES * (max(sizes, default=0) > LARGE_VALUE_BYTES),
    }
    return {name: str(value) for name, value in flags.items() if value}


def larger_quota(size_bytes: int, quota: str) -> int | None:
    """A quota in whole GiB, if kvshim would start more than half full under the present one."""
    configured = int(quota) if quota.isdecimal() else 0
    if size_bytes <= (configured or QUOTA_BYTES_DEFAULT) // 2:
        return None
    return (4 * size_bytes // GIB + 1) * GIB


def _refuse_earlier_files(procedure: MigrationProcedure) -> None:
    """A simple switch replaces the copy that an interrupted one has made."""
    kept = (path for path in procedure.kept if not (procedure.is_simple and is_file(path)))
    for path in filter(exists, (*map(original, kept), procedure.certificates)):
        raise MigrationError(
            f"{path} is left from an earlier migration: finish its plan, take its way back, or"
            " move this away"
        )


def _refuse_read_only(procedure: MigrationProcedure, data_dir: Path) -> None:
    """Not even root can write to a read-only mount, or to an immutable file."""
    paths = [*procedure.kept, *map(original, procedure.kept), *procedure.created]
    for path in (*paths, procedure.certificates, VARIABLES, data_dir, _UNITS):
        require_writable(path)


def require_writable(path: Path) -> None:
    """Raises `MigrationError`."""
    existing = next(filter(exists, (path, *path.parents)))
    if not os.access(existing, os.W_OK):
        raise MigrationError(
            f"the steps must write to {existing}, which is read-only: make it writable, unless"
            f" another tool generates it, as on NixOS; {BY_HAND}"
        )


def _require_free(port: int) -> None:
    try:
        socket.create_server((ANYWHERE, port)).close()
    except OSError:
        raise MigrationError(
            f"kvshim needs port {port}, which is in use: stop the program that"
            f" `ss -ltnp sport = {port}` shows"
        ) from None
