"""What kvshim reads and writes in K3s's store, with K3s's certificate (docs/design/k3s.md)."""

import re
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import astuple
from typing import Final, Self

from kvshim.backup.layout.encryption import Keyring
from kvshim.base.kubernetes_folders import SEALED_TOKEN_KEY
from kvshim.inspection.kubernetes.values import Decoder
from kvshim.machine.kubernetes.k3s.bootstrap import K3sBootstrap, sealed
from kvshim.machine.kubernetes.k3s.settings import K3sSettings
from kvshim.machine.kubernetes.sources import StoreEndpoint
from kvshim.pb.etcd.rpc_pb2 import Compare, TxnRequest
from kvshim.serving.transport.client.grpcio_client import EtcdSource

_ELECTIONS: Final = ("kube-controller-manager", "k3s-cloud-controller-manager", "kube-scheduler")
"""Their holder is HOSTNAME_UUID. K3s's own election has no UUID, and so continues by itself."""


class K3sStore:
    """Every method raises `SourceError`."""

    def __init__(self, server: EtcdSource, prefix: str) -> None:
        self._server = server
        self._leases = f"{prefix}/leases/kube-system/"

    @classmethod
    @contextmanager
    def of(cls, k3s: K3sSettings) -> Iterator[Self]:
        """For a K3s that uses kvshim."""
        assert k3s.etcd is not None
        endpoint = StoreEndpoint.of(*astuple(k3s.etcd))
        with EtcdSource.connected(endpoint.url, endpoint.credentials) as server:
            yield cls(server, k3s.prefix)

    def bootstrap(self) -> K3sBootstrap:
        return K3sBootstrap.read(self._server.values)

    def seal(self, bootstrap: K3sBootstrap, token: str, keys: Keyring) -> None:
        """Encrypt with the first key, unless the token is rotated meanwhile."""
        cluster_id = self._server.get(SEALED_TOKEN_KEY).header.cluster_id
        request = TxnRequest()
        request.compare.add(key=bootstrap.key, result=Compare.GREATER, version=0)
        put = request.success.add().request_put
        put.key, put.value = SEALED_TOKEN_KEY, sealed(token, keys.named("", cluster_id), cluster_id)
        self._server.txn(request)

    def release_own_leases(self) -> list[str]:
        """For a machine on which K3s is stopped. Returns their names."""
        # Each API server has a lease that is named after its hostname.
        hostnames = len(self._server.values(f"{self._leases}apiserver-".encode()))
        if hostnames < len(self._server.peer_urls()):
            return []
        return list(filter(self._release, _ELECTIONS))

    def _release(self, name: str) -> bool:
        key = f"{self._leases}{name}".encode()
        for lease in self._server.get(key).kvs:
            holder = str(Decoder().field(key, lease.value, "spec.holderIdentity"))
            if re.fullmatch(rf"{re.escape(socket.gethostname())}_[0-9a-f-]{{36}}", holder):
                request = TxnRequest()
                request.compare.add(key=key, target=Compare.MOD, mod_revision=lease.mod_revision)
                request.success.add().request_delete_range.key = key
                return self._server.txn(request).succeeded
        return False
