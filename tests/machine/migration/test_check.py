"""What `migrate check` concludes from stores, Nodes and files, throughout a cluster's life."""

import json
from contextlib import ExitStack, closing
from itertools import count

import pytest

from kvshim.admin.status import MemberSummary
from kvshim.base.progress import no_progress
from kvshim.machine.kubernetes.microk8s.nodes import check_nodes
from kvshim.machine.migration.check import check_migration
from kvshim.machine.migration.store_checks import StoreChecks
from kvshim.pb.kvshim.member_pb2 import Members
from kvshim.recovery.offline.import_staging import make_data
from kvshim.store.apply.members import META_NAME
from kvshim.store.backend.member_file import Began
from kvshim.store.backend.paged_reader import PagedReader, store_in
from kvshim.store.exchange.load import IMPORTED_REVISION, load_present
from tests.machine.migration.made_up import ARGS, installed, pair
from tests.support.distributions import microk8s_files
from tests.support.messages import says, wording


@pytest.fixture
def store(tmp_path):
    """Makes a store at revision 50. Each letter of `servers` is a machine with an API server."""
    numbers = count()

    def opened(uid: str, servers: str, imported: int = 0, removed=()) -> PagedReader:
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"uid": uid}}
        value = json.dumps(namespace).encode() if uid else b"k8s:enc:aescbc:v1:key:0"
        pairs = [pair("namespaces/kube-system", 5, value=value)]
        pairs += [pair(f"leases/kube-system/apiserver-{x}", n) for n, x in enumerate(servers, 20)]

        def fill(made, _folder) -> None:
            load_present(pairs, 50, made, lambda _done: None)
            with made.write() as batch:
                batch.meta_put(IMPORTED_REVISION, b"%d" % imported)
                batch.meta_put(META_NAME, Members(removed=removed).SerializeToString())

        make_data(path := tmp_path / str(next(numbers)), fill)
        return stack.enter_context(closing(PagedReader(store_in(path))))

    with ExitStack() as stack:
        yield opened


@pytest.fixture
def found(tmp_path):
    return installed(tmp_path, microk8s_files() | {ARGS: f"--etcd-servers=unix://{tmp_path}/no"})


STAGES = {
    "moved": (("old", "abc"), ("old", "abc", 50), Began.IMPORTED, "OK OK"),
    "stale import": (("old", "abc"), ("old", "abc", 10), Began.JOINED, "OK FAILED"),
    "added later": (("own", "c"), ("old", "abc", 10), Began.JOINED, "OK SKIPPED"),
    "added later, encrypted": (("", "c"), ("", "abc", 10), Began.JOINED, "OK SKIPPED"),
    "added after a restore": (("own", "c"), ("old", "abc"), Began.JOINED, "SKIPPED SKIPPED"),
    "added front end": (("own", "c"), ("old", "abc"), Began.CACHE, "SKIPPED SKIPPED"),
    "restored on the first node": (("old", "a"), ("old", "a"), Began.RESTORED, "OK SKIPPED"),
    "restored on a later node": (("own", "c"), ("old", "c"), Began.RESTORED, "SKIPPED SKIPPED"),
    "imported from elsewhere": (("own", "c"), ("old", "c", 10), Began.IMPORTED, "SKIPPED SKIPPED"),
    "import forgotten": (("old", "a"), ("new", "abc"), Began.FOUNDED, "FAILED SKIPPED"),
    "import forgotten, other server": (
        ("old", "ab"),
        ("new", "ab"),
        Began.JOINED,
        "FAILED SKIPPED",
    ),
    "import forgotten, front end": (("old", "a"), ("new", "a"), Began.CACHE, "FAILED SKIPPED"),
    "empty import": (("old", "a"), ("new", "a", 2), Began.IMPORTED, "FAILED SKIPPED"),
    "wrong import": (("old", "ab"), ("other", "ab", 10), Began.JOINED, "FAILED SKIPPED"),
}


@pytest.mark.parametrize("stage", STAGES)
def test_identity_and_data_fail_only_on_evidence(found, store, stage):
    old, new, began, marks = STAGES[stage]
    checks = StoreChecks(found, store(*old), store(*new), began=began, members=len(new[1]))
    assert f"{checks.identity().mark} {checks.completeness().mark}" == marks


def test_way_back_that_loses_writes_is_advised_only_for_the_same_servers(found, store):
    def is_advised(before: str, now: str, members: int, began=Began.IMPORTED, removed=()) -> bool:
        stores = store("old", before), store("old", now, 10, removed)
        advice = StoreChecks(found, *stores, began=began, members=members).way_back()
        assert found.page in advice
        return says(advice, wording("migrate.way_back_loses"))

    assert is_advised("abc", "abc", 3)
    assert is_advised("", "", 1)
    assert not is_advised("", "", 3)
    assert not is_advised("a", "a", 2)
    assert not is_advised("abc", "abd", 3)
    assert not is_advised("abc", "abc", 3, removed=[7])
    assert not is_advised("a", "a", 1, began=Began.RECOVERED)


def member(name: str, host: str) -> MemberSummary:
    urls = {"peer_urls": [f"https://{host}:2380"], "client_urls": []}
    return MemberSummary(
        id=hash(name), name=name, role="voter", leads=False, reached=True, lag_entries=0, **urls
    )


def test_control_plane_node_without_a_member_is_named():
    nodes = {"one": ["192.0.2.1"], "two": ["192.0.2.2"], "three": ["192.0.2.3"]}
    members = [member("default", "192.0.2.1"), member("Two", "198.51.100.2")]

    line = check_nodes(nodes, members, lambda _address: False)

    assert line.mark == "FAILED"
    assert ": three." in line.text
    assert check_nodes(nodes, members, lambda address: address == "192.0.2.3").mark == "OK"
    unplaced = member("other", "198.51.100.3")
    assert check_nodes(nodes, [*members, unplaced], lambda _address: False).mark == "SKIPPED"


def test_node_that_joined_without_kvshim_gets_the_cure(found, tmp_path):
    [(name, line)] = check_migration(found, tmp_path / "no-data", no_progress)
    assert (name, line.mark) == ("writes", "FAILED")
    assert "kvshim add-node" in line.text
