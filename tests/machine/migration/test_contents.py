"""Finding clusters and missed writes in stores."""

import json
from contextlib import ExitStack, closing

import pytest

from kvshim.base.types import KeyValue
from kvshim.machine.migration.contents import clusters_in, missed_keys
from kvshim.recovery.offline.import_staging import make_data
from kvshim.store.backend.paged_reader import PagedReader, store_in
from kvshim.store.exchange.load import load_present
from tests.machine.migration.made_up import pair

IMPORTED = 10


@pytest.fixture
def store(tmp_path):
    def opened(revision: int, *pairs: KeyValue) -> PagedReader:
        path = tmp_path / str(revision)
        make_data(path, lambda made, _: load_present(pairs, revision, made, lambda _done: None))
        return stack.enter_context(closing(PagedReader(store_in(path))))

    with ExitStack() as stack:
        yield opened


def test_later_writes_and_deletions_of_the_old_store_are_missed(store):
    old = store(20, pair("changed", 11), pair("created", 12), pair("same", IMPORTED))
    updated_since = KeyValue(b"/registry/deleted", b"", 3, 60, 2, 0)
    new = store(99, pair("changed", 50), updated_since, pair("same", IMPORTED))
    missed = missed_keys(old, new, "/registry", IMPORTED)
    assert missed == ["/registry/changed", "/registry/created", "/registry/deleted"]


def test_expiry_and_changes_since_the_move_are_not_missed(store):
    old = store(20, pair("/bootstrap/a", 12), pair("deleted-since", 2), pair("health", 11))
    new = store(99, pair("created-since", 50), pair("events/expired", 3, lease=60))
    assert missed_keys(old, new, "/registry", IMPORTED) == []


def test_stale_member_lacks_keys_without_having_deleted_them(store):
    old, new = store(5, pair("a", 2)), store(99, pair("a", 2), pair("b", 8))
    assert missed_keys(old, new, "/registry", IMPORTED) == []


def test_clusters_are_found_by_their_namespace_even_if_encrypted(store):
    def value(kind: str) -> bytes:
        return json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"uid": "a"}}).encode()

    found = store(
        9,
        pair("/k0s/namespaces/kube-system", 2, value=b"k8s:enc:aescbc:v1:key:0"),
        pair("configmaps/namespaces/kube-system", 3, value=value("ConfigMap")),
        pair("namespaces/kube-system", 4, value=value("Namespace")),
    )
    assert clusters_in(found) == {"/k0s": (2, ""), "/registry": (4, "a")}
