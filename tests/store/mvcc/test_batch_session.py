"""Buffered rows of a batch: the stored rows do not depend on how commands are batched."""

from pathlib import Path
from random import Random

import pytest

from kvshim.base.types import KeyRange, LeaseID
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc import batch_session
from kvshim.store.mvcc.scrub import first_damage
from kvshim.store.mvcc.store import Store, WriteBatch
from tests.support.seeds import seeds

pytestmark = pytest.mark.long

COMMANDS = 400
KEYS = [b"key%02d" % number for number in range(12)]
TABLES = ("kv", "history", "ended")


def random_command(random: Random) -> list[tuple]:
    """A few operations on few keys, so that they collide."""
    operations: list[tuple] = []
    for _ in range(random.choice((1, 1, 1, 2, 5))):
        key = random.choice(KEYS)
        match random.randrange(8):
            case 0 | 1:
                operations.append(("delete", KeyRange.of(key, b"")))
            case 2:
                operations.append(("delete", KeyRange.of(key, random.choice((b"\0", KEYS[-1])))))
            case 3:
                operations.append(("read", KeyRange.of(key, b"\0")))
            case _:
                value = b"v" * random.choice((0, 9, 300, 70_000))
                operations.append(("put", key, value, random.choice((0, 0, 5))))
    return operations


def apply(batch: WriteBatch, operations: list[tuple]) -> list[object]:
    """The complete result of the command."""
    txn, answers = batch.begin(), []
    for operation in operations:
        match operation:
            case "put", key, value, lease:
                answers.append((txn.get(key), txn.put(key, value, LeaseID(lease)), txn.get(key)))
            case "delete", keys:
                answers.append(txn.delete_range(keys, answers.append))
            case "read", keys:
                answers.append((list(txn.select(keys)), txn.pair(keys.start, txn.revision)))
    return [*answers, [repr(event) for event in txn.finish()]]


@pytest.mark.parametrize("seed", seeds(3))
def test_batch_length_does_not_change_stored_rows(
    tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    random = Random(seed)
    monkeypatch.setattr(batch_session, "VERSIONS_MAX", random.choice((3, 64)))
    monkeypatch.setattr(batch_session, "BYTES_MAX", random.choice((2_000, 1 << 20)))
    one_by_one, together = (Store(Backend.open(tmp_path / name)) for name in ("one", "many"))
    commands = [random_command(random) for _ in range(COMMANDS)]
    expected = []
    for command in commands:
        with one_by_one.write() as batch:
            expected.append(apply(batch, command))
    found = []
    while len(found) < COMMANDS:
        with together.write(stays_open=random.random() < 0.5) as batch:
            batch.keys.prefetch(random.choices(KEYS, k=random.randrange(20)))
            for command in commands[len(found) : len(found) + random.randrange(1, 40)]:
                found.append(apply(batch, command))
    assert found == expected
    rows = []
    for store in (one_by_one, together):
        with store.read() as view:
            assert first_damage(view) is None
            rows.append([view._session.all(f"SELECT * FROM {table}") for table in TABLES])
        store.close()
    assert rows[0] == rows[1]
