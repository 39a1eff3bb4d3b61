"""Puts a distribution's commands and kvshim's own in order.

Three rules give the order: nothing writes between the import and the switch, the old store stays in
place until the switch, and an API server starts only once all members run, with backups.
"""

import socket
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kvshim.base.progress import Progress
from kvshim.base.text import shell
from kvshim.config.backup_url import BackupUrl
from kvshim.config.own_host import is_own_host
from kvshim.config.service_variables import SERVICE_BACKUP_DIR, SERVICE_DATA_DIR
from kvshim.machine.kubernetes.steps import (
    Distribution,
    Machines,
    MigrationError,
    MigrationProcedure,
    MigrationStep,
    wait_for,
)
from kvshim.machine.migration.other_disk import other_disk_warnings
from kvshim.machine.migration.preflight import (
    GIB,
    TrialImport,
    check_and_try,
    larger_quota,
    refuse_other_kvshim,
    require_writable,
)
from kvshim.machine.migration.way_back import way_back
from raft.paths import exists, is_dir, is_file
from raft.transport.resolver import is_numeric

LOCAL_BACKUPS: Final = str(SERVICE_BACKUP_DIR)
_PORTS: Final = (2379, 2380)


@dataclass(frozen=True, slots=True)
class MigrationPlan:
    procedure: MigrationProcedure
    trial: TrialImport
    steps: Sequence[MigrationStep]
    way_back: Sequence[MigrationStep]
    warnings: Sequence[str]


def make_plan(found: Distribution, backup_to: str, progress: Progress) -> MigrationPlan:
    """Changes nothing. Raises `KvshimError` for what would make a step fail.

    Without `backup_to`, the step that runs `kvshim setup` asks for it.
    """
    if found.external is not None:
        raise MigrationError(
            f"{found.name} already uses the external etcd {found.external}: if that is kvshim, run"
            " `kvshim migrate check`; otherwise see docs/without-setup.md#migrate-by-hand"
        )
    refuse_other_kvshim(found, SERVICE_DATA_DIR, spares_import=False)
    _refuse_unfit_folder(backup_to or LOCAL_BACKUPS)
    procedure = found.procedure()
    trial = check_and_try(found, procedure, SERVICE_DATA_DIR, _PORTS, progress)
    procedure = trial.without_second_check(procedure)
    disks = other_disk_warnings(found, procedure, SERVICE_DATA_DIR, _link_advice)
    return MigrationPlan(
        procedure,
        trial,
        [step for step in _steps(found, procedure, trial, backup_to) if step.commands],
        way_back(found, procedure, SERVICE_DATA_DIR),
        [*disks, *_warnings(procedure, trial, backup_to)],
    )


def _steps(
    found: Distribution, procedure: MigrationProcedure, trial: TrialImport, backup_to: str
) -> Iterator[MigrationStep]:
    this, every = Machines.THIS, Machines.EVERY
    text = "stop the API server, also across reboots. Pods keep running."
    yield MigrationStep(every, text, procedure.stop)
    yield from procedure.prepare
    command = [
        f"kvshim import --data-dir {shell(SERVICE_DATA_DIR)}",
        *map(shell, procedure.copies),
    ]
    text = (
        "import the data. If that fails, as it does while anything still writes, follow its advice."
        f" Continue only after `Imported`; the trial found {trial.keys} keys. Do not start the node"
        " yet. To import a second time, keep --data-dir, and run step B2 first."
    )
    yield MigrationStep(this, text, procedure.source.commands(command))
    yield MigrationStep(every, f"point {found.name} to kvshim.", procedure.switch)
    yield MigrationStep(every, "keep the old store from starting again.", procedure.retire)
    flags = {"for": found.kind.value, "backup-to": backup_to, **trial.flags}
    yield MigrationStep(
        this,
        "start kvshim, with certificates, backups and notifications. At a terminal, this asks for"
        " what it needs, and shows the key that encrypts the backups in a share or a bucket.",
        [shell("kvshim", "setup", *(f"--{name}={text}" for name, text in flags.items() if text))],
    )
    if len(trial.hosts) > 1:
        yield _joining(trial.hosts)
    probe = shell(*found.kubectl, "get", "--raw=/readyz")
    ready = wait_for(probe, found.unit, "The API server is not ready.")
    text = "start the API server. Errors are normal until it answers `ok`."
    yield MigrationStep(every, text, [*procedure.before_start, *procedure.start, ready])
    yield from procedure.finish
    yield MigrationStep(every, "check the move.", ["kvshim migrate check"])


def _refuse_unfit_folder(backup_to: str) -> None:
    folder = BackupUrl(backup_to).written_path
    if backup_to == LOCAL_BACKUPS:  # a share may refuse root, and still admit the service
        require_writable(folder)
    if backup_to == LOCAL_BACKUPS or not folder.is_absolute():
        return
    if not is_dir(folder.parent):
        raise MigrationError(f"{folder.parent} does not exist: mount it, or change --backup-to")
    if is_file(folder) or (any(folder.glob("*")) and not exists(folder / "kvshim-backups")):
        raise MigrationError(f"{folder} has other data: pass a new folder in --backup-to")


def _joining(hosts: Sequence[str]) -> MigrationStep:
    own = next(filter(_is_this_server, hosts), None)
    add_node = "kvshim add-node"
    if own and is_numeric(own):  # a machine's own name may resolve to loopback
        add_node += f" --address {shell(_bracketed(own))}"
    return MigrationStep(
        Machines.THIS,
        "print a join command, and run what it prints on another server. Repeat this for each. The"
        " servers must reach each other on port 2380.",
        [f"{add_node} | cat"],  # at a terminal, it would have MicroK8s join again
    )


def _warnings(procedure: MigrationProcedure, trial: TrialImport, backup_to: str) -> Iterator[str]:
    if not procedure.copies:  # otherwise the real import has more members than the trial
        yield from trial.warnings
    yield from procedure.warnings
    if quota := larger_quota(trial.size_bytes, procedure.quota):
        yield f"the data fills over half of the quota, so the steps raise it to {quota // GIB} GiB"
    if len(trial.hosts) == 2:
        yield "of two servers only this one votes, so the API is down while it is: add a third"
    if backup_to == LOCAL_BACKUPS:
        yield (
            f"backups in {LOCAL_BACKUPS} are lost with the machine: plan again with --backup-to and"
            " a network share or an object store"
        )


def _link_advice(folder: Path) -> str:
    link = f"{shell('mkdir', '-m700', folder)} && {shell('ln', '-sT', folder, SERVICE_DATA_DIR)}"
    if exists(SERVICE_DATA_DIR):
        link = f"{shell('rmdir', SERVICE_DATA_DIR)} && {link}"
    return f"first run `{link}`, also on other servers with such a disk"


def _is_this_server(host: str) -> bool:
    return host == socket.gethostname() or is_own_host(host)


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host
