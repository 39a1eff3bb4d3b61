"""Where Kubernetes' API server keeps each resource: `<prefix>/<folder>/[<namespace>/]<name>`.

The folder of a built-in resource is its plural, with the exceptions below; that of a custom
resource is `<group>/<plural>`. Pure.
"""

from collections.abc import Callable, Iterable
from typing import Final

DEFAULT_PREFIX: Final = b"/registry"
"""The default of kube-apiserver's `--etcd-prefix`."""

LEASE_FOLDERS: Final = tuple(
    DEFAULT_PREFIX + folder for folder in (b"/leases/", b"/masterleases/", b"/peerserverleases/")
)
"""Where controllers, kubelets and API servers show every few seconds that they are alive."""

PREFIX_MARKER: Final = b"/namespaces/kube-system"
"""Every cluster has a key that ends with this. The part before it is the prefix."""

SEALED_TOKEN_KEY: Final = b"/kvshim/k3s-token"
"""The one key that kvshim itself writes beside them (docs/design/k3s.md)."""

_FOLDERS: Final = {
    "apiservices": "apiregistration.k8s.io/apiservices",
    "customresourcedefinitions": "apiextensions.k8s.io/customresourcedefinitions",
    "endpoints": "services/endpoints",
    "ingresses": "ingress",
    "nodes": "minions",
    "replicationcontrollers": "controllers",
    "services": "services/specs",
}
_RESOURCES: Final = {folder: resource for resource, folder in _FOLDERS.items()}


def folder_of_resource(resource: str) -> str:
    """`example.com/widgets` for `widgets.example.com`."""
    plural, _, group = resource.partition(".")
    return f"{group}/{plural}" if group else _FOLDERS.get(resource, resource)


def resource_of_folder(folder: str) -> str:
    """`widgets.example.com` for `example.com/widgets`."""
    return _RESOURCES.get(folder) or ".".join(reversed(folder.split("/")))


def folder_depth(first: str) -> int:
    """How many parts a resource's folder has, given its first."""
    return 2 if "." in first or first == "services" else 1


def shows_prefix(marker: bytes, known: Iterable[bytes], exists: Callable[[bytes], bool]) -> bool:
    """True if a key that ends with `PREFIX_MARKER` cannot be an object under a known prefix.

    One prefix may be inside another, as `/registry/beta` is. But a cluster with a namespace or a
    custom resource called `namespaces` can have such a key of its own.
    """
    for prefix in known:
        if marker.startswith(prefix + b"/"):
            group = marker[len(prefix) + 1 :].removesuffix(PREFIX_MARKER)
            definition = f"/{_FOLDERS['customresourcedefinitions']}/namespaces.".encode() + group
            if exists(prefix + b"/namespaces/namespaces") or exists(prefix + definition):
                return False
    return exists(marker)
