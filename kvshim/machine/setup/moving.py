"""`kvshim setup` on a single server that has its own store: asks, and reports."""

import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from kvshim.base.advice import Step, printed
from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.base.text import format_size, shell
from kvshim.config.model import Config
from kvshim.machine.dialog import Dialog, Said
from kvshim.machine.facts.service_state import systemctl
from kvshim.machine.facts.state import Host, HostState
from kvshim.machine.kubernetes.detection import find_distribution
from kvshim.machine.kubernetes.steps import ENDPOINT, MigrationProcedure, original
from kvshim.machine.migration import preflight
from kvshim.machine.migration.move import Move
from kvshim.machine.migration.other_disk import other_disk_warnings
from kvshim.machine.migration.plan_text import save_plan, way_back_lines, wrapped
from kvshim.machine.migration.way_back import way_back
from kvshim.machine.services.guard import ProcedureGuard
from kvshim.machine.services.node_units import say_cause
from kvshim.machine.setup import refusals
from kvshim.machine.setup.fetching import peer_addresses
from kvshim.machine.setup.plan import SetupPlan
from kvshim.machine.setup.target import local_endpoint
from kvshim.store.backend.member_file import Began


@dataclass(slots=True)
class SetupMove:
    """A move that this command begins or finishes. Every method raises `KvshimError`."""

    move: Move
    procedure: MigrationProcedure | None
    """None if an earlier run has committed."""
    may_be_written: bool
    """Could the API server have reached kvshim?"""
    stopped_at: float = 0.0

    @classmethod
    def offered(cls, dialog: Dialog, plan: SetupPlan, host: Host, *, asks: bool) -> SetupMove:
        """Check, try the import, and say what will happen. Adds the flags that the data needs."""
        move, procedure = _simple_move(host)
        found, config = move.found, plan.config
        preflight.refuse_other_kvshim(found, host.data_dir, spares_import=True)
        _require_usual_start(move, config)
        ports = [url.port for url in (*config.listen_client_urls, *config.listen_peer_urls)]
        for warning in other_disk_warnings(found, procedure, host.data_dir, _data_dir_advice):
            dialog.say(*wrapped(warning, "Warning: "), "")
        with dialog.bars() as bars:
            trial = preflight.check_and_try(found, procedure, host.data_dir, ports, bars)
        if trial.warnings:
            raise refusals.incomplete_trial(trial.warnings)
        procedure = trial.without_second_check(procedure)
        plan.settings = {**trial.flags, **plan.settings}
        dialog.say(*_preview(move, procedure, trial))
        if asks:
            dialog.confirm("move the cluster to kvshim")
        return cls(move, procedure, may_be_written=False)

    @classmethod
    def unfinished(cls, host: Host) -> SetupMove | None:
        """The move of an interrupted run. A printed plan disables the API server instead."""
        if host.began is not Began.IMPORTED or not host.uses_kvshim:
            return None
        with suppress(KvshimError):
            move = _move_of(host)
            is_alone = not peer_addresses(host.data_dir)[1]
            if move and is_alone and _is_enabled(move) and move.found.leftover():
                is_new = host.state is HostState.UNSERVED and host.is_switched_to_import
                return cls(move, None, may_be_written=not is_new)
        return None

    def switch(self, guard: ProcedureGuard) -> None:
        """Switch the distribution to an import, which `setup` then serves.

        The guard is not committed: until a key is written, the move goes back after an error.
        """
        move, found = self.move, self.move.found
        if (procedure := self.procedure) is None:
            guard.on_undo(partial(self._give_up, guard))
            guard.say(f"Finishing the move of {found.name} to kvshim.")
            if found.awaits_certificate:
                with guard.bars() as bars:
                    move.require_whole_import(bars)
            return
        steps = way_back(found, procedure, move.data_dir)
        save_plan(found, way_back_lines(found, procedure, steps, servers=1))
        guard.say_stopping(f"{found.name}, and importing its data")
        self.stopped_at = time.monotonic()
        guard.on_undo(partial(self._give_up, guard))
        with guard.bars() as bars:
            move.switch(procedure, bars)

    def start_api_server(self, dialog: Dialog) -> None:
        found, began = self.move.found, time.time()
        self.may_be_written = True
        dialog.say(f"Starting {found.name}.")
        self.move.resume()
        try:
            self.move.wait_until_ready()
        except KvshimError:
            say_cause(dialog, found.name, found.unit, began)
            raise
        if self.stopped_at:
            dialog.say(f"The API was down for {time.monotonic() - self.stopped_at:.0f} seconds.")

    def failures(self, dialog: Dialog, config: Config) -> Iterator[str]:
        """Run `migrate check`, and set the old store aside. Says what has worked."""
        with dialog.bars() as bars:
            failed = dict(self.move.finish(bars))
        if config.backup is None:
            failed.pop("backups", None)
        for line in failed.values():
            commands = " && ".join(" ".join(command.split()) for command in line.commands)
            yield f"{line.text} `{commands}`" if commands else line.text
        found = self.move.now()
        if not failed:
            dialog.say(f"{found.name} now uses kvshim, and `kvshim migrate check` has passed.")
        if found.leftover() is None:
            dialog.say(f"The old store is set aside. The way back to it is in {found.plan_file}.")

    def _give_up(self, guard: ProcedureGuard) -> None:
        move, found = self.move, self.move.found
        if self.procedure is not None and not move.is_switched():
            move.resume()
            guard.finish()
            guard.say(f"{found.name} is starting on {self.procedure.store} again.", kind=Said.ASIDE)
            return
        if guard.is_interrupted:
            guard.commit()
            return
        if not self.may_be_written or move.is_unwritten():
            move.pause()  # so that the proof still holds afterwards
            if move.is_unwritten() or (not self.may_be_written and move.now().awaits_certificate):
                move.go_back()
                guard.say(
                    f"{found.name} wrote nothing to kvshim, and is starting on its old store."
                )
                guard.finish()
                return
        guard.commit()
        move.resume()
        back = [
            Step(f"follow {found.page}#the-way-back", condition="if you want to go back"),
            Step(
                "take the saved way back",
                shell("less", found.plan_file),
                condition="if you want the old store as it was",
                loses="all changes since the move",
            ),
        ]
        guard.say(
            f"{found.name} stays on kvshim, which may have its latest writes.", *printed(back)
        )


def _move_of(host: Host) -> Move | None:
    found = find_distribution(host.kubernetes.root, host.kubernetes.kind.value)
    commands = found.move_commands()
    return None if commands is None else Move(found, commands, host.data_dir)


def _simple_move(host: Host) -> tuple[Move, MigrationProcedure]:
    """The move, if `setup` can make it alone.

    Raises the usual refusal for all that needs a printed plan, which then says why.
    """
    with suppress(KvshimError):
        if (move := _move_of(host)) is not None and move.found.external is None:
            procedure = move.found.procedure()
            if procedure.is_simple and not procedure.warnings:
                return move, procedure
    raise refusals.other_store(host)


def _is_enabled(move: Move) -> bool:
    return not systemctl("is-enabled", move.found.unit).returncode


def _require_usual_start(move: Move, config: Config) -> None:
    found = move.found
    if local_endpoint(config) != ENDPOINT:
        raise CommandUsageError(
            f"{found.name} will use {ENDPOINT}: include that address in --listen-client-urls"
        )
    if not _is_enabled(move):
        enable = Step("enable it", shell("systemctl", "enable", found.unit))
        raise KvshimError(
            f"{found.name} does not start at boot, so nothing was changed"
        ).with_advice([enable, Step("repeat this command"), *found.saved_plan_steps])


def _data_dir_advice(folder: Path) -> str:
    return f"repeat this command with {shell(f'--data-dir={folder}')}"


def _preview(
    move: Move, procedure: MigrationProcedure, trial: preflight.TrialImport
) -> Iterator[str]:
    name = move.found.name
    yield from wrapped(
        f"{name} keeps its cluster in {procedure.store}: {trial.keys} keys,"
        f" {format_size(trial.size_bytes)}. A trial import has worked."
    )
    if trial.damage:
        yield from wrapped(f"{trial.damage} The API may be down for as long as the trial took.")
    yield from wrapped(
        "Moving it to kvshim stops the API for about a minute, while pods keep running. The old"
        f" store is kept as {original(procedure.kept[0])}."
    )
    yield from ("", "After the move:")
    backups = f"kvshim's backups replace {' and '.join(procedure.stopped_backups)}."
    for text in (backups, *procedure.notes, *procedure.afterwards):
        yield from wrapped(text, "  - ")
    yield ""
    yield from wrapped(
        f"This is experimental. It was not tested with a release of {name}"
        " (docs/limits.md#what-is-tested)."
    )
