"""Watches the chart's pods for a second cluster that is ready."""

import base64
import http.client
import json
import ssl
import threading
import time
from contextlib import closing, suppress

from conformance.real_cluster.lab import Lab
from conformance.real_cluster.ledger import UNREACHABLE

KEY = b"/registry/namespaces/default"
"""A cluster that is founded again has the same id, so only its data gives it away."""

RANGE = json.dumps({"key": base64.b64encode(KEY).decode(), "serializable": True})


class ReadyPods:
    """Asks every pod each second. The ready ones must have one cluster id, and the same `KEY`."""

    def __init__(self, lab: Lab) -> None:
        node = lab[1]
        node.run(
            "for file in ca.crt tls.crt tls.key; do kubectl get secret kvshim-client"
            """ -o "jsonpath={.data.${file/./\\\\.}}" | base64 -d >watch-$file; done"""
        )
        self._tls = ssl.create_default_context(cafile=node.path("watch-ca.crt"))
        self._tls.check_hostname = False
        self._tls.load_cert_chain(node.path("watch-tls.crt"), node.path("watch-tls.key"))
        self._lab, self._addresses = lab, node.path("/run/cni/pods")
        self._values: set[str | None] = set()
        self._splits: list[str] = []
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)
        self._thread.start()
        lab.cleanup.callback(self._stopped.set)

    def verify(self) -> None:
        assert self._thread.is_alive()
        assert not self._splits, f"two clusters were ready: {self._splits[0]}"
        assert None not in self._values, "an empty cluster was ready"
        assert len(self._values) == 1, f"{len(self._values)} clusters were ready"

    def served_certificate(self, address: str) -> bytes:
        with self._lab.network.entered(), closing(self._connect(address)) as link:
            link.connect()
            return link.sock.getpeercert(binary_form=True)

    def _watch(self) -> None:
        with self._lab.network.entered():
            while not self._stopped.wait(1):
                clusters = {}
                for address in [path.name for path in self._addresses.glob("10.*")]:
                    if "header" in (answer := self._read_if_ready(address)):
                        clusters[address] = answer["header"]["cluster_id"]
                        self._values.add(answer["kvs"][0]["value"] if "kvs" in answer else None)
                if len(set(clusters.values())) > 1:
                    self._splits.append(f"{clusters} at {time.strftime('%T')}")

    def _read_if_ready(self, address: str) -> dict:
        probe = http.client.HTTPConnection(address, 2381, timeout=1)
        with closing(probe), closing(self._connect(address)) as link, suppress(*UNREACHABLE):
            probe.request("GET", "/readyz")
            if probe.getresponse().status == http.HTTPStatus.OK:
                link.request("POST", "/v3/kv/range", RANGE)
                return json.load(link.getresponse())
        return {}

    def _connect(self, address: str) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(address, 2379, context=self._tls, timeout=5)
