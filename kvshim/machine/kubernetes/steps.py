"""What `plan` and `check` need to know about a distribution, and the commands that all share."""

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import astuple, dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Final

from kvshim.base.text import shell
from kvshim.machine.kubernetes.distribution import DistributionError, DistributionSettings
from kvshim.machine.kubernetes.sources import StoreEndpoint, StoreLocation

ENDPOINT: Final = "https://127.0.0.1:2379"
"""Where each API server finds kvshim after the move."""

BY_HAND: Final = "to migrate by hand, see docs/without-setup.md#migrate-by-hand"


class MigrationError(DistributionError):
    """This machine cannot be migrated or checked. The message says why."""


class Machines(Enum):
    """Where a step runs."""

    THIS = auto()
    EVERY = auto()


@dataclass(frozen=True, slots=True)
class MigrationStep:
    """Shell commands for root. `text` completes the sentence "On every server, …"."""

    where: Machines
    text: str
    commands: Sequence[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class MigrationProcedure:
    """The parts of a plan that depend on the distribution and its store, in their order."""

    store: str
    source: StoreLocation
    hosts: Sequence[str] | None
    """The addresses of all servers; None if only the API servers' leases tell."""
    stop: Sequence[str]
    """Stops the API server, also across reboots."""
    prepare: Sequence[MigrationStep] = ()
    copies: Sequence[Path] = ()
    """Other members' directories, which `prepare` fetches for the import."""
    switch: Sequence[str]
    retire: Sequence[str]
    """Keeps the old store from starting again."""
    freed_ports: Sequence[int] = ()
    """Those of kvshim's ports on which the old store listens until it is retired."""
    quota: str = ""
    """etcd's --quota-backend-bytes, if it is set."""
    certificates: Path
    before_start: Sequence[str] = ()
    """Needs the client certificate."""
    start: Sequence[str]
    finish: Sequence[MigrationStep] = ()
    kept: Sequence[Path]
    """The files and directories whose originals the steps keep, and the way back restores."""
    created: Sequence[Path] = ()
    """Other files that the steps write."""
    landmark: Path | None = None
    """An entry of the old store's directory, without which the way back would start empty."""
    undo: Sequence[str]
    """The rest of the way back, before `start`. It must work after any step."""
    warnings: Sequence[str] = ()
    stopped_backups: Sequence[str]
    notes: Sequence[str]
    afterwards: Sequence[str] = ()
    """What replaces the distribution's commands that no longer work."""
    is_simple: bool = False
    """The source is a single server's working store, and `switch` commits by one synced rename."""


@dataclass(frozen=True, slots=True)
class MoveCommands:
    """What `kvshim setup` needs besides a simple procedure. It holds after the switch too."""

    pause: Sequence[str]
    """Stops the API server, which still starts at the next boot."""
    resume: Sequence[str]
    switch_back: Sequence[str]
    """Undoes the switch, in one synced step."""


@dataclass(frozen=True, slots=True)
class Leftover:
    """A way in which the old store can still start, and what to do about it."""

    text: str
    commands: Sequence[str] = ()


class Distribution(DistributionSettings):
    """An installed distribution, and how it moves to kvshim."""

    @property
    def external(self) -> StoreEndpoint | None:
        """The external etcd that it uses, which may be kvshim."""
        return None if self.etcd is None else StoreEndpoint.of(*astuple(self.etcd))

    def procedure(self) -> MigrationProcedure:
        """Raises `KvshimError`, which names the setting that is not supported."""
        raise NotImplementedError

    def old_store(self) -> StoreLocation | None:
        """The store that was in use before the move, if it is still known."""
        raise NotImplementedError

    def leftover(self) -> Leftover | None:
        """None if the old store is off and stays off."""
        raise NotImplementedError

    def move_commands(self) -> MoveCommands | None:
        """None if it always needs a printed plan."""
        return None


def unsupported(what: str) -> MigrationError:
    return MigrationError(f"cannot plan a migration with {what}; {BY_HAND}")


def refuse_overrides(api_flags: Mapping[str, str], where: object) -> None:
    """Refuse flags of the API server that would defeat the new settings."""
    for name in ("servers", "servers-overrides", "cafile", "certfile", "keyfile"):
        if f"etcd-{name}" in api_flags:
            raise unsupported(f"etcd-{name} in {where}")
    if re.fullmatch("[0.hms]+", api_flags.get("etcd-compaction-interval", "")):
        raise MigrationError(
            f"etcd-compaction-interval is 0 in {where}, so nothing would compact kvshim: remove it"
        )


def dropped_settings(etcd_flags: Mapping[str, str]) -> list[str]:
    """A warning that names the user's settings for etcd, if kvshim does not get them all."""
    names = sorted(etcd_flags.keys() - {"quota-backend-bytes"})
    if not names:
        return []
    warning = (
        f"these settings of etcd are not carried over: {', '.join(names)}. If you still need one,"
        " pass it to `kvshim setup` on every server (docs/configuration.md)"
    )
    return [warning]


def original(path: Path) -> Path:
    """Where the steps keep what was at `path`."""
    return path.with_name(f"{path.name}.before-kvshim")


def move_aside(path: Path) -> str:
    return f"test ! -e {shell(path)} ||\n  mv -T {shell(path)}{{,.before-kvshim}}"


def keep_copy(path: Path) -> str:
    """A second run does not overwrite the copy."""
    return f"test -e {shell(original(path))} ||\n  cp -p {shell(path)}{{,.before-kvshim}}"


def draft_of(path: Path) -> Path:
    """Where the new content of a file is prepared. No distribution reads that name."""
    return path.with_name(f"{path.name}.new")


def commit_draft(path: Path) -> list[str]:
    """After a power cut, the file has all of its old content, or all of the new."""
    sync = shell("sync", "-f", path.parent)
    return [sync, f"mv -T {shell(path)}{{.new,}}", sync]


def write_lines(lines: Sequence[str], redirection: str) -> str:
    """Unlike a here-document, this works when it is pasted with indentation."""
    return " \\\n  ".join(["printf '%s\\n'", *map(shell, lines), redirection])


def wait_for(command: str, unit: str, failure: str) -> str:
    """Repeat a command until it succeeds. After five minutes, show the unit's log and fail."""
    loop = shlex.quote(f"until {command}; do sleep 2; done")
    lines = [
        f"timeout 300 sh -c {loop} || {{",
        f"journalctl -u {unit} -n 30 --no-pager || true",
        shell("echo", failure),
        "echo 'See its log above. Repeat this step, or take the way back: B1 to B3.'",
        "false; }",
    ]
    return "\n  ".join(lines)


def wait_for_etcd(etcd: StoreEndpoint, unit: str) -> MigrationStep:
    """The import only reads. A full etcd allows that, although it fails `status --check`."""
    status = " \\\n  ".join([f'kvshim status -o json --endpoints "{etcd}"', *etcd.tls_flags()])
    failure = "etcd has no leader: it must run on a majority of the servers."
    wait = wait_for(f'{status} |\n  grep "can_read.: true"', unit, failure)
    return MigrationStep(Machines.THIS, "wait until etcd has a leader.", [wait])
