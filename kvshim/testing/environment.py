"""The environment of commands that use a throw-away server, and of the server itself."""

import os
from typing import Final

_ENDPOINT_VARIABLES: Final = (
    "ETCDCTL_ENDPOINTS",  # etcdctl
    "ETCD_ENDPOINTS",  # many programs that use clientv3
    "PYTHON_ETCD_HTTP_URL",  # the tests of python-etcd3 and of its descendants
    "KUBE_INTEGRATION_ETCD_URL",  # Kubernetes' integration tests, and those of its API servers
)

_DISCOVERY_VARIABLE: Final = "ETCDCTL_DISCOVERY_SRV"
"""For etcdctl it overrides the endpoints: a test would write to the servers that DNS names."""

_SERVER_PREFIXES: Final = ("ETCD_", "KVSHIM_")


def for_command(endpoint: str) -> dict[str, str]:
    """This process's environment, with `endpoint` in the variables that clients read."""
    environment = {name: text for name, text in os.environ.items() if name != _DISCOVERY_VARIABLE}
    return environment | dict.fromkeys(_ENDPOINT_VARIABLES, endpoint)


def for_server(notify_socket: str) -> dict[str, str]:
    """The environment of a throw-away server, without settings that are meant for another one."""
    environment = {
        name: text for name, text in os.environ.items() if not name.startswith(_SERVER_PREFIXES)
    }
    return environment | {"NOTIFY_SOCKET": notify_socket}
