"""Keys, and names as people type them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvshim.inspection.kubernetes.keys import Name, make_key, parse_key, resource_prefix
from kvshim.inspection.kubernetes.names import UnknownName, resolve
from tests.support.messages import pattern, wording

KEYS = {
    b"/registry/pods/shop/web-1": ("pods", "shop", "web-1"),
    b"/registry/namespaces/shop": ("namespaces", "", "shop"),
    b"/registry/minions/a.example.com": ("nodes", "", "a.example.com"),
    b"/registry/controllers/shop/old": ("replicationcontrollers", "shop", "old"),
    b"/registry/ingress/shop/web": ("ingresses", "shop", "web"),
    b"/registry/services/specs/shop/web": ("services", "shop", "web"),
    b"/registry/services/endpoints/shop/web": ("endpoints", "shop", "web"),
    b"/registry/apiregistration.k8s.io/apiservices/v1.": ("apiservices", "", "v1."),
    b"/registry/example.com/widgets/shop/w": ("widgets.example.com", "shop", "w"),
    b"/registry/example.com/nodes/n": ("nodes.example.com", "", "n"),
}


@pytest.mark.parametrize(("key", "name"), KEYS.items())
def test_a_key_gives_its_name_and_back(key, name):
    assert parse_key(key) == name
    assert make_key(Name(*name)) == key
    assert key.startswith(resource_prefix(*name[:2]))


def test_another_prefix_has_the_same_layout():
    assert parse_key(b"/a/b/minions/n", b"/a/b") == ("nodes", "", "n")
    assert parse_key(b"/registry/minions/n", b"/a/b").resource == ""


@pytest.mark.parametrize(
    "key", ["compact_rev_key", "/registry/health", "/registry/pods/a/b/c", "/registry/pods//a"]
)
def test_other_keys_keep_their_text(key):
    assert parse_key(key.encode()) == ("", "", key)


@given(
    st.lists(st.sampled_from([b"services", b"specs", b"nodes", b"a.b", b"x", b".", b"", b"\xff"]))
)
def test_no_two_keys_have_one_name(parts):
    key = b"/".join([b"/registry", *parts])
    name = parse_key(key)
    assert not name.resource or make_key(name) == key


def definitions():
    names = {"plural": "widgets", "singular": "widget", "kind": "Widget"}
    return [
        {"spec": {"group": "example.com", "names": names | {"shortNames": ["wd"]}}},
        {"spec": {"group": "other.io", "names": names, "scope": "Cluster"}},
        {"spec": {"group": "other.io", "names": {"plural": "services", "kind": "Service"}}},
        {"spec": 5},
        None,
    ]


@pytest.mark.parametrize(
    ("text", "namespace", "name"),
    [
        ("deploy/web", "shop", ("deployments", "shop", "web")),
        ("deployments/shop/web", "", ("deployments", "shop", "web")),
        ("Deployment.apps/web", "", ("deployments", "default", "web")),
        ("deployments.v1.apps/web", "shop", ("deployments", "shop", "web")),
        ("ing.networking", "shop", ("ingresses", "shop", "")),
        ("po", "", ("pods", "", "")),
        ("ns/shop", "other", ("namespaces", "", "shop")),
        ("wd/w", "shop", ("widgets.example.com", "shop", "w")),
        ("widget.other.io/w", "shop", ("widgets.other.io", "", "w")),
        ("service/web", "shop", ("services", "shop", "web")),
        ("service.other/web", "shop", ("services.other.io", "shop", "web")),
        ("gone.example.com/shop/g", "", ("gone.example.com", "shop", "g")),
    ],
)
def test_names_resolve_as_in_kubectl(text, namespace, name):
    assert resolve(text, namespace, definitions=definitions) == name


def test_a_built_in_name_reads_no_definitions():
    assert resolve("cm", definitions=pytest.fail).resource == "configmaps"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("deploymnets/web", wording("kubernetes.close_resource", close="deployments")),
        ("zzz", wording("kubernetes.unknown_resource")),
        (
            "widgets",
            wording("kubernetes.ambiguous", choices="widgets.example.com or widgets.other.io"),
        ),
        ("nodes/shop/a", wording("kubernetes.no_namespace")),
        ("pods/other/a", wording("kubernetes.two_namespaces")),
        ("pods//a", wording("kubernetes.invalid_name")),
        ("", wording("kubernetes.invalid_name")),
    ],
)
def test_a_wrong_name_says_what_to_type(text, message):
    with pytest.raises(UnknownName, match=pattern(message)):
        resolve(text, "shop", definitions=definitions)
