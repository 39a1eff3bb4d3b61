"""The steps with which `kvshim setup` moves a single server.

The distribution's settings are the only record: until they name kvshim, the old store counts.

docs/design/machine.md has the reasons.
"""

import time
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.base.progress import Progress
from kvshim.base.text import shell
from kvshim.machine.facts.service_settings import holds_unserved_import
from kvshim.machine.facts.service_state import systemctl
from kvshim.machine.kubernetes.check_line import CheckLine, CheckMark, failed
from kvshim.machine.kubernetes.detection import find_distribution
from kvshim.machine.kubernetes.programs import run_program, run_step
from kvshim.machine.kubernetes.steps import (
    Distribution,
    MigrationError,
    MigrationProcedure,
    MoveCommands,
)
from kvshim.machine.migration.check import check_migration
from kvshim.machine.migration.preflight import needed_flags
from kvshim.machine.migration.store_checks import opened_stores
from kvshim.machine.migration.way_back import ABANDONED, remove_kvshim
from kvshim.node.importing.options import ImportOptions
from kvshim.store.backend.member_file import read_member
from kvshim.store.backend.paged_reader import PagedReader, store_in
from kvshim.store.exchange.load import IMPORTED_REVISION
from raft.paths import is_dir

READY_SECONDS_MAX: Final = 300.0
_POLL_SECONDS: Final = 1.0


@dataclass(frozen=True, slots=True)
class Move:
    """Every method raises `KvshimError`."""

    found: Distribution
    """As it was when this command began."""
    commands: MoveCommands
    data_dir: Path

    def now(self) -> Distribution:
        return find_distribution(self.found.root, self.found.kind.value)

    def is_switched(self) -> bool:
        return self.now().external is not None

    def switch(self, procedure: MigrationProcedure, progress: Progress) -> None:
        """Stop the API server, import, and commit. The caller starts it again after an error."""
        self.pause()
        if holds_unserved_import(self.data_dir):  # the old store may have taken writes since
            self._set_import_aside()
        procedure.source.load(self.data_dir, ImportOptions(progress=progress, can_accept=False))
        if not self._is_started():
            run_step(procedure.switch)
            if not self._is_started():
                return
            run_step(self.commands.switch_back)
        raise MigrationError(
            f"something started {self.found.name} during the import: stop what does that, and"
            " repeat this command"
        )

    def require_whole_import(self, progress: Progress) -> None:
        """After an interruption, before the API server has a certificate. Also stops that."""
        self.pause()
        with opened_stores(self.found, self.data_dir, 1, progress) as stores:
            if stores.completeness().mark is CheckMark.FAILED:
                raise MigrationError("the old store has taken writes since the import")

    def pause(self) -> None:
        run_step(self.commands.pause)

    def resume(self) -> None:
        systemctl("reset-failed", self.found.unit)  # it may have restarted too often
        run_step(self.commands.resume)

    def wait_until_ready(self) -> None:
        found, deadline = self.found, time.monotonic() + READY_SECONDS_MAX
        probe = [*found.kubectl, "get", "--raw=/readyz", f"--kubeconfig={found.kubeconfig}"]
        while run_program(*probe, "--request-timeout=20s").returncode:
            if time.monotonic() > deadline:
                raise MigrationError(
                    f"{found.name} was not ready after {READY_SECONDS_MAX / 60:g} minutes"
                )
            time.sleep(_POLL_SECONDS)

    def finish(self, progress: Progress) -> Iterator[tuple[str, CheckLine]]:
        """Run `migrate check`, and retire the old store if that allows it. Yields the failures."""
        has_failed = False
        for name, line in check_migration(self.now(), self.data_dir, progress):
            if name == "old store" and line.commands and not has_failed:
                run_step(line.commands)
                if (leftover := self.now().leftover()) is not None:
                    yield name, failed(leftover.text, *leftover.commands)
            elif line.mark is CheckMark.FAILED:
                has_failed = True
                yield name, line

    def is_unwritten(self) -> bool:
        """True only if a linearizable read finds no key that is newer than the import."""
        with suppress(KvshimError):
            if (endpoint := self.now().external) and (path := store_in(self.data_dir)):
                with closing(PagedReader(path)) as store:
                    imported = int(store.meta(IMPORTED_REVISION) or 0)
                return not endpoint.has_key_after(imported)
        return False

    def go_back(self) -> None:
        """For a stopped API server that has written nothing to kvshim."""
        run_step(self.commands.switch_back)
        if self.is_switched():
            raise MigrationError(f"{self.found.name}'s settings still name kvshim")
        self.resume()
        run_step(remove_kvshim(self.found.certificates))
        self._set_import_aside()

    def _set_import_aside(self) -> None:
        """Only the files move, since the directory may be a mount point or a link."""
        folder, old = self.data_dir, shell(f"{self.data_dir}{ABANDONED}-XXXX")
        if is_dir(folder):
            run_step([f'old=$(mktemp -d {old}) && mv {shell(folder)}/* "$old" && sync -f "$old"'])

    def _is_started(self) -> bool:
        shown = systemctl("show", "--property", "ActiveState", "--value", self.found.unit)
        return shown.stdout.strip() in ("active", "activating")


def flags_for_import(data_dir: Path) -> dict[str, str]:
    """Those that the trial import of an earlier command has found. Raises `KvshimError`."""
    if (path := store_in(data_dir)) is None:
        return {}
    with closing(PagedReader(path)) as store:
        return needed_flags(store)


def own_clusters(data_dir: Path) -> set[int]:
    """The clusters of this attempt and of earlier ones, whose backups a destination may hold."""
    clusters = set()
    for folder in (data_dir, *data_dir.parent.glob(f"{data_dir.name}{ABANDONED}*")):
        with suppress(KvshimError):
            if (note := read_member(folder)) is not None:
                clusters.add(note.cluster_id)
    return clusters
