"""The commands that return to the old store as it was at the move. None deletes data."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from kvshim.base.text import shell
from kvshim.config.service_variables import VARIABLES
from kvshim.machine.facts import unfinished
from kvshim.machine.kubernetes.steps import (
    Distribution,
    Machines,
    MigrationProcedure,
    MigrationStep,
    original,
)

ABANDONED: Final = ".abandoned"
"""The suffix of kvshim's files once they are set aside. `mv` numbers the earlier ones."""


def way_back(
    found: Distribution, procedure: MigrationProcedure, data_dir: Path
) -> list[MigrationStep]:
    """Every command first looks whether its step was made."""
    restore = _for_each(
        procedure.kept,
        'test ! -e "$path.before-kvshim" || mv -T --backup=t "$path"{.before-kvshim,}',
    )
    guard = []
    if (path := procedure.landmark) is not None:
        tests = (shell("test", "-e", each) for each in (path, original(path.parent) / path.name))
        refusal = "{ echo 'The old store is gone: do not continue.'; false; }"
        guard = [" ||\n  ".join([*tests, refusal])]
    return [
        MigrationStep(Machines.EVERY, "stop the API server.", [*guard, *procedure.stop]),
        MigrationStep(
            Machines.EVERY,
            "turn kvshim off, and set its files aside. If one is a mount point, move its contents.",
            remove_kvshim(procedure.certificates, data_dir),
        ),
        MigrationStep(
            Machines.EVERY,
            f"put the old files back, and start {found.name}.",
            [*guard, restore, *procedure.undo, *procedure.start],
        ),
    ]


def remove_kvshim(*paths: Path) -> list[str]:
    """Turn the service off, and set its settings and these files aside."""
    return [
        "! systemctl cat kvshim &> /dev/null || systemctl disable --now kvshim",
        _for_each(
            [VARIABLES, *paths], f'test ! -e "$path" || mv -T --backup=t "$path"{{,{ABANDONED}}}'
        ),
        unfinished.forget_command(),
    ]


def _for_each(paths: Sequence[Path], command: str) -> str:
    return f"for path in {shell(*paths)}; do\n  {command}\ndone"
