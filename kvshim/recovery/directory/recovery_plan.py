"""Keeps the plan of a recovery in the data directory, from before the first change.

    <data-dir>/recover.json

The file exists while a recovery is in progress, so that a start can detect an unfinished one.
"""

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final, Self

from kvshim.base.errors import StartupError, os_errors_as
from kvshim.base.files import sync, write_text_durably
from kvshim.base.json_values import from_json

PLAN_NAME: Final = "recover.json"


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """Says what a recovery creates.

    `generation` is that of the new store, `backup` the path of the old data's copy.
    """

    old_cluster_id: int
    cluster_id: int
    member_id: int
    generation: int
    backup: str
    new_ca: bool

    def save(self, data_dir: Path) -> None:
        """Write the file. Raises `StorageError`."""
        write_text_durably(data_dir / PLAN_NAME, json.dumps(asdict(self)) + "\n")

    @classmethod
    def load(cls, data_dir: Path) -> Self | None:
        """Read the file; None without a recovery. Raises `StartupError`."""
        path = data_dir / PLAN_NAME
        try:
            return from_json(cls, json.loads(path.read_bytes()))
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            raise StartupError(f"cannot read {path}: {error}") from None


def forget_plan(data_dir: Path) -> None:
    """Remove the file: the recovery has ended. Raises `StartupError`."""
    with os_errors_as(StartupError, f"cannot remove {PLAN_NAME}"):
        sync(data_dir)  # a store that was removed must not come back without the plan
        (data_dir / PLAN_NAME).unlink(missing_ok=True)
        sync(data_dir)
