"""Clients with TLS and users, by "Certificates of your own" in docs/kubernetes.md.

Like an API server, a client is the user that its certificate names.
"""

from collections.abc import Iterable
from pathlib import Path

import grpc

from kvshim.pb.etcd import auth_pb2
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.certs import write_timeless_certs
from tests.support.grpc_client import ALL, prefix_end
from tests.system.weeks.client import Connection
from tests.system.weeks.machine import Machine

ROOT, API_SERVER, NO_LOGIN = "root", "kube-apiserver", ""
_NODE = "node"


class Logins:
    def __init__(self, folder: Path, hosts: Iterable[str]) -> None:
        names = (_NODE, ROOT, API_SERVER, NO_LOGIN)
        self._ca, self._files = write_timeless_certs(folder, names, hosts)
        cert, key = self._files[ROOT]
        self.etcdctl_flags = (f"--cacert={self._ca}", f"--cert={cert}", f"--key={key}")

    def protect(self, machine: Machine) -> None:
        """Probes get a port without TLS, as under kubeadm."""
        cert, key = self._files[_NODE]
        machine.probe_url = f"http://{machine.link.client_host}:2381"
        machine.set_flags(
            f"--listen-client-urls=https://{machine.target}",
            f"--advertise-client-urls=https://{machine.target}",
            f"--listen-metrics-urls={machine.probe_url}",
            f"--cert-file={cert}",
            f"--key-file={key}",
            f"--trusted-ca-file={self._ca}",
            "--client-cert-auth",
        )

    def credentials(self, user: str) -> grpc.ChannelCredentials:
        cert, key = self._files[user]
        return grpc.ssl_channel_credentials(*(file.read_bytes() for file in (self._ca, key, cert)))


def try_enable(etcd: Connection) -> str:
    """Add the users and turn authentication on. Returns why it failed, or ""."""
    calls = []
    for name in (ROOT, API_SERVER):
        options = auth_pb2.UserAddOptions(no_password=True)
        calls += [
            ("RoleAdd", pb.AuthRoleAddRequest(name=name)),
            ("UserAdd", pb.AuthUserAddRequest(name=name, options=options)),
            ("UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=name)),
        ]
    # The judge reads absent keys to see who serves, and a refusal would look like "nobody".
    for kind, key, end in (("READ", ALL, ALL), ("WRITE", b"/", prefix_end(b"/"))):
        permission = auth_pb2.Permission(permType=kind, key=key, range_end=end)
        grant = pb.AuthRoleGrantPermissionRequest(name=API_SERVER, perm=permission)
        calls.append(("RoleGrantPermission", grant))
    for method, request in (*calls, ("AuthEnable", pb.AuthEnableRequest())):
        refusal = etcd.refusal(f"Auth/{method}", request)
        if refusal and "already exists" not in refusal:
            return refusal
    return ""
