"""The count of bytes by resource, while the store changes."""

import random
from collections import Counter

import pytest

from kvshim.base.types import KeyRange
from kvshim.cluster.upkeep import ledger as ledger_module
from kvshim.cluster.upkeep.ledger import Ledger
from kvshim.cluster.upkeep.usage import FOLDERS_MAX, REST, folder_of, name_of
from tests.store.mvcc.conftest import Driver
from tests.support.seeds import seeds

pytestmark = pytest.mark.ci


@pytest.fixture
def driver(tmp_path):
    made = Driver(tmp_path / "kv-1.db")
    yield made
    made.close()


def step(ledger, store):
    with store.read() as view:
        return ledger.step(store.physically_compacted, view)


def count(ledger, store):
    return next(filter(None, (step(ledger, store) for _ in range(1000))))


@pytest.mark.parametrize(
    ("key", "folder", "name"),
    [
        (b"/registry/pods/a/b", b"/registry/pods/", "pods"),
        (b"/registry/services/specs/a/b", b"/registry/services/specs/", "services"),
        (b"/registry/x.io/things/b", b"/registry/x.io/things/", "things.x.io"),
        (b"/registry/health", b"/registry/", "/registry/"),
        (b"/registry/\xff/b", b"/registry/\xff/", "\\xff"),
        (b"/service/a/b", b"/service/", "/service/"),
        (b"plain", REST, "other keys"),
    ],
)
def test_key_belongs_to_the_folder_of_its_resource(key, folder, name):
    assert folder_of(key, (b"/registry",)) == folder
    assert name_of(folder, (b"/registry",)) == name


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(8))
def test_count_under_writes_and_compactions_equals_a_new_count(driver, seed, monkeypatch):
    monkeypatch.setattr(ledger_module, "SLICE_ROWS", 3)
    chance, ledger, store = random.Random(seed), Ledger(1), driver.store
    folders = [b"/registry/pods/", b"/registry/x.io/things/", b"/other/", b"/k/events/"]
    for turn in range(300):
        key = b"%b%d" % (chance.choice(folders), chance.randrange(6))
        if turn == 100:
            driver.put(b"/k/namespaces/kube-system")
        elif (draw := chance.random()) < 0.4:
            driver.put(key, bytes(chance.randrange(3000)))
        elif draw < 0.5:
            driver.delete(key)
        elif draw < 0.53:
            driver.compact(store.revision - chance.randrange(10))
            driver.upkeep()
        else:
            step(ledger, store)
    followed, new = count(ledger, store), count(Ledger(1), store)
    assert {each for each in followed.resources if each.bytes} == set(new.resources)
    assert followed.freed == new.freed
    with store.read() as view:
        pairs = list(view.select(KeyRange(b"", None)))
    keys = Counter(folder_of(pair.key, (b"/k", b"/registry")) for pair in pairs)
    assert {each.folder: each.keys for each in new.resources if each.keys} == keys
    assert 0 < new.live_bytes - sum(len(pair.value) for pair in pairs) < 200 * len(pairs)


def test_folders_beyond_the_limit_count_as_one_resource(driver):
    with driver.store.write() as batch:
        txn = batch.begin()
        for number in range(2 * FOLDERS_MAX):
            txn.put(b"/%05d/key" % number, b"", 0)
        txn.finish()
    usage = count(Ledger(1), driver.store)
    assert len(usage.resources) == FOLDERS_MAX + 1
    assert usage.large_resource_of(b"/new/key").folder == REST
    assert usage.large_resource_of(b"/00001/key") is None
