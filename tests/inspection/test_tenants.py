"""Several API servers share a store, each under its own --etcd-prefix."""

import base64

import pytest

from tests.inspection.kubernetes.stored import as_protobuf
from tests.inspection.support import k8s, secret, write_store
from tests.support.messages import says, wording

SECRET = "secrets/shop/db"


def store_of(tmp_path, *prefixes):
    """Each tenant has deleted a Secret whose password is the tenant's prefix."""
    changes = [
        (f"{prefix}/namespaces/{name}".encode(), as_protobuf(k8s("v1", "Namespace", "", name)))
        for prefix in prefixes
        for name in ("kube-system", "shop")
    ]
    changes += [(f"{prefix}/{SECRET}".encode(), secret(prefix)) for prefix in prefixes]
    changes += [(f"{prefix}/{SECRET}".encode(), None) for prefix in prefixes]
    return f"--data-dir={write_store(tmp_path, changes)}"


def password(prefix):
    return base64.b64encode(prefix.encode()).decode()


@pytest.mark.timeout(30)
@pytest.mark.parametrize(
    "command",
    [
        f"undo {SECRET}",
        "undo --since-revision=7",
        f"show {SECRET} --revision=7",
        f"history {SECRET}",
        "diff -n shop --since-revision=7",
        "du secrets",
        "ui --port=0",
    ],
)
def test_tenant_is_not_guessed(kvshim, tmp_path, command):
    done = kvshim(*command.split(), store_of(tmp_path, "/alpha", "/beta"))
    assert (done.code, done.out) == (2, "")
    assert says(done.err, wording("inspect.several_prefixes", listed="/alpha, /beta"))


@pytest.mark.parametrize(
    ("prefixes", "options"), [(["/alpha", "/beta"], ["--etcd-prefix=/beta"]), (["/beta"], [])]
)
def test_chosen_or_only_tenant_needs_no_note(kvshim, tmp_path, prefixes, options):
    done = kvshim("undo", SECRET, store_of(tmp_path, *prefixes), *options)
    assert password("/beta") in done.out
    assert not says(done.err, wording("inspect.other_prefixes"))


@pytest.mark.parametrize("other", ["/alpha", "/registry/beta"])
def test_default_prefix_is_used_and_the_others_are_named(kvshim, tmp_path, other):
    done = kvshim("undo", SECRET, store_of(tmp_path, other, "/registry"))
    assert password("/registry") in done.out
    assert says(done.err, wording("inspect.other_prefixes", used="/registry", others=other))


@pytest.mark.parametrize(
    "command", ["du", "history --diff", "diff --since-revision=7", f"history /beta/{SECRET}"]
)
def test_all_keys_and_raw_keys_are_read_with_a_note(kvshim, tmp_path, command):
    done = kvshim(*command.split(), store_of(tmp_path, "/alpha", "/beta"))
    assert done.code == 0
    assert password("/beta") not in done.out
    assert says(done.err, wording("inspect.other_prefixes", used="/alpha", others="/beta"))


@pytest.mark.parametrize("command", ["undo", "show", "history"])
def test_missing_object_may_be_another_tenants(kvshim, tmp_path, command):
    done = kvshim(command, "secrets/shop/other", store_of(tmp_path, "/beta", "/registry"))
    assert says(done.err, wording("inspect.other_prefixes", used="/registry", others="/beta"))
