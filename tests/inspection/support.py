"""Helpers of the tests of inspection."""

import base64
from contextlib import closing

from tests.inspection.kubernetes.stored import as_protobuf
from tests.store.exchange.support import change, open_store

SECONDS_MAX = 240
"""For a command in a process of its own. It lowers its priority, so a busy machine starves it."""


def files_in(directory):
    """The content and the time of each file."""
    files = (path for path in directory.rglob("*") if path.is_file())
    return {path: (path.stat().st_mtime_ns, hash(path.read_bytes())) for path in files}


def k8s(api_version, kind, namespace, name, **fields):
    """An object; `metadata` adds to its name and namespace."""
    metadata = {"name": name, "namespace": namespace, **fields.pop("metadata", {})}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def deployment(image, manager):
    owned = {"f:containers": {'k:{"name":"web"}': {"f:image": {}}}}
    fields = {"f:spec": {"f:template": {"f:spec": owned}}}
    managed = [{"manager": manager, "operation": "Update", "fieldsV1": fields}]
    spec = {"template": {"spec": {"containers": [{"name": "web", "image": image}]}}}
    metadata = {"managedFields": managed}
    return as_protobuf(k8s("apps/v1", "Deployment", "shop", "web", metadata=metadata, spec=spec))


def pod(namespace, name, node):
    return as_protobuf(k8s("v1", "Pod", namespace, name, spec={"nodeName": node}))


def secret(password):
    encoded = base64.b64encode(password.encode()).decode()
    applied = {"kubectl.kubernetes.io/last-applied-configuration": f'{{"password":"{password}"}}'}
    data, metadata = {"password": encoded}, {"annotations": applied}
    return as_protobuf(k8s("v1", "Secret", "shop", "db", metadata=metadata, data=data))


def write_store(data_dir, changes):
    """A stopped store with a revision for each (key, value), from 2 on; None deletes."""
    data_dir.mkdir(exist_ok=True)
    with closing(open_store(data_dir / "kv-1.db")) as store:
        for each in changes:
            change(store, each)
    return data_dir
