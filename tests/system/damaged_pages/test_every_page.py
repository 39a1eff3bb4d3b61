"""A node has a way back from any damaged page. `-s` prints each case, and the sums."""

import random
import traceback
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from kvshim.store.backend.member_file import read_member
from kvshim.store.mvcc.encoding import varint
from tests.support.page_damage import PAGE_BYTES, damaged_pages, page_roles, root_of
from tests.system.damaged_pages.original import Original, store_file
from tests.system.damaged_pages.ten_damages import ten_damages
from tests.system.damaged_pages.trial import Ending, Outcome, run_trial
from tests.system.damaged_pages.way_back import copied_store

NODES_AT_ONCE = 3
DERIVED = ("kv_lease", "history_life", "wal_mark", "free", "pointer map")
MATCHED_WITH_LOG = ("meta", "state")
"""The tables of the IDs and of the log position."""


@dataclass(frozen=True)
class Case:
    at: int
    role: str
    kind: str
    is_busy: bool
    page: bytes = field(repr=False)

    def __str__(self) -> str:
        load = "busy" if self.is_busy else "idle"
        return f"page {self.at // PAGE_BYTES + 1:2} {self.role:19} {self.kind:13} {load}"


def all_cases(original: Original, seed: int) -> Iterator[Case]:
    rng = random.Random(seed)
    for at, role in page_roles(store_file(original.node)).items():
        for kind, page in damaged_pages(original.images, at, random.Random(f"{seed} {at}")):
            yield Case(at, role, kind, rng.random() < 0.5, page)


def run_case(original: Original, directory: Path, case: Case) -> Outcome:
    outcome = run_trial(original, directory, case.at, case.page, is_busy=case.is_busy)
    assert outcome.ending is not Ending.IMPOSSIBLE or case.role == "first"
    assert outcome.ending is not Ending.RESTORED or case.role.startswith(MATCHED_WITH_LOG)
    assert outcome.ending is not Ending.UNNOTICED or case.role.startswith(("leases", "auth"))
    if not case.is_busy:  # writes can spread the damage
        assert outcome.ending is not Ending.COMMAND or not case.role.startswith(DERIVED)
        if not case.role.endswith("overflow"):
            page = original.images[-1][case.at : case.at + PAGE_BYTES]
            assert [key for key in outcome.lost if key[:20] not in page] == []
    return outcome


def run_cases(original: Original, directory: Path, cases: list[Case]) -> None:
    outcomes, failures = dict[int, Outcome](), []

    def run(number: int, case: Case) -> None:
        try:
            outcomes[number] = run_case(original, directory / str(number), case)
        except Exception, pytest.fail.Exception:
            failures.append(f"{case}, in {directory}/{number}: {traceback.format_exc()}")
        print(f"{number:3} {case} {outcomes.get(number) or failures[-1]}", flush=True)

    with ThreadPoolExecutor(NODES_AT_ONCE) as pool:
        list(pool.map(run, range(len(cases)), cases))

    print(f"{len({case.at for case in cases})} pages, {len(cases)} damages")
    for ending, count in Counter(each.ending for each in outcomes.values()).items():
        print(f"{count:4} {ending}")
    lost = [len(each.lost) for each in outcomes.values() if each.lost]
    print(f"keys lost, of {len(original.contents.keys)}, in {len(lost)} cases: {sorted(lost)}")
    impossible = {cases[n].role for n, each in outcomes.items() if each.ending is Ending.IMPOSSIBLE}
    print(f"impossible pages: {sorted(impossible)}")
    assert not failures, "\n".join(failures)


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("damage", "ending", "is_busy"),
    [
        ("a leaf of old versions", Ending.ALONE, True),
        ("the root of all versions", Ending.ALONE, False),
        ("a leaf with present values", Ending.COMMAND, True),
        ("the page of the users", Ending.COMMAND, False),
    ],
)
def test_dead_page_has_a_way_back(original, tmp_path, damage, ending, is_busy):
    at, data = ten_damages(original)[damage]
    assert run_trial(original, tmp_path / "node", at, data, is_busy=is_busy).ending is ending


def flipped_field(original: Original, name: str, *, is_busy: bool) -> Case:
    note, path = read_member(original.node.data_dir), store_file(original.node)
    with copied_store(original.node) as store:
        position = store.applied_index.to_bytes(2) + store.applied_term.to_bytes(1)
    table, stored, offset, bit = {
        "cluster ID": ("meta", note.cluster_id.to_bytes(8), 0, 1),
        "member ID": ("meta", varint(note.member_id), 0, 1),
        "higher index": ("state", position, 0, 16),
        "lower index": ("state", position, 0, 1),
        "term": ("state", position, 2, 4),
    }[name]
    at = root_of(path, table)
    page = bytearray(original.images[-1][at : at + PAGE_BYTES])
    page[page.index(stored) + offset] ^= bit
    return Case(at, page_roles(path)[at], "flipped bit", is_busy, bytes(page))


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("name", "is_busy"),
    [
        ("cluster ID", False),
        ("member ID", True),
        ("higher index", True),
        ("lower index", False),
        ("term", False),
    ],
)
def test_flipped_id_or_log_position_is_healed_by_the_steps(original, tmp_path, name, is_busy):
    case = flipped_field(original, name, is_busy=is_busy)
    assert run_case(original, tmp_path / "node", case) == Outcome(Ending.RESTORED)


@pytest.mark.nightly(part="damaged-pages")
@pytest.mark.timeout(7200)
def test_every_damage_of_every_page_has_a_way_back(original, tmp_path, seed):
    run_cases(original, tmp_path, list(all_cases(original, seed)))
