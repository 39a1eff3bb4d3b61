"""Writes in the namespace `shop`, for `write_store`. A store's first write has revision 2."""

from tests.inspection.kubernetes.stored import as_json
from tests.inspection.support import k8s
from tests.inspection.ui.support import namespace

SHOP = b"/registry/namespaces/shop"
ENDING = {"deletionTimestamp": "2026-01-02T03:04:05Z"}
OPENED, CLOSING = (SHOP, namespace("shop")), (SHOP, namespace("shop", **ENDING))


def config(name, **fields):
    content = k8s("v1", "ConfigMap", "shop", name, **fields)
    return f"/registry/configmaps/shop/{name}".encode(), as_json(content)


def deleted(*writes):
    return [(key, None) for key, _ in writes]


def removed_namespace(names):
    objects = [config(name) for name in names]
    return [OPENED, *objects, CLOSING, *deleted(*objects, OPENED)]
