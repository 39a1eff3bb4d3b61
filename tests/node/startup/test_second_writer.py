"""A restore watches the backups of a cluster whose members it cannot reach."""

from __future__ import annotations

from contextlib import closing, nullcontext
from pathlib import Path
from unittest.mock import patch

import pytest

from kvshim.base.advice import Machine
from kvshim.cluster.operator.newest_data import Candidate, DataComparison, End, Origin
from kvshim.node.startup import second_writer
from kvshim.node.startup.offline_member import RecoverError
from kvshim.store.backend.datadir import DataDir
from tests.node.startup.data_dirs import formed


@pytest.mark.parametrize(
    ("ends", "is_refused"),
    [
        ([End(9, 900), End(9, 901)], True),
        ([End(9, 900), End(9, 900)], False),
        ([End(9, 900), None], False),
        ([End(1, 1)], False),
        ([None], False),
    ],
)
async def test_only_backups_that_advance_prevent_a_restore(
    tmp_path: Path, ends: list[End | None], is_refused: bool
) -> None:
    seen = [DataComparison([Candidate(Origin.BACKUPS, "", end, Machine(""))]) for end in ends]
    with (
        closing(DataDir.open((await formed(tmp_path / "data")).clean)) as directory,
        patch.object(second_writer, "WATCH_SECONDS", 0),
        patch.object(second_writer, "compare_now", side_effect=seen) as compare,
        pytest.raises(RecoverError, match="--allow-running") if is_refused else nullcontext(),
    ):
        second_writer.refuse_beside_writer(directory, print)
    assert compare.call_count == len(ends)


async def test_refused_restore_advises_a_start_before_a_replacement(tmp_path: Path) -> None:
    compared = DataComparison([], rejoin="REJOIN")
    with (
        closing(DataDir.open((await formed(tmp_path / "data")).clean)) as directory,
        patch.object(second_writer, "compare_now", return_value=compared),
        pytest.raises(RecoverError, match=r"start.*REJOIN"),
    ):
        second_writer.refuse_beside_writer(directory, print)
