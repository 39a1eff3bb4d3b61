"""One kube-apiserver process on a given datastore, and the kubeconfig for it.

It owns the process, its certificates and its log, all in one directory. Blocking code for tests.
"""

import json
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from conformance.build import KUBERNETES_VERSION, binary
from conformance.kubernetes.client import ApiClient, ApiError
from tests.support.certs import CertFiles, write_certs
from tests.support.datastore import Datastore
from tests.support.ports import free_ports
from tests.support.process import START_SECONDS_MAX, Server, ServerError

PROGRAM = binary("kube-apiserver")
VERSION = f"v{KUBERNETES_VERSION}"

STOP_SECONDS_MAX = 30.0

# Short times, so that the story sees expiry and compaction within a few minutes. From a TTL of 20 s
# on, the API server shares one lease among the Events of a second, which the story tests.
EVENT_TTL_SECONDS = 20
COMPACTION_INTERVAL_SECONDS = 12

FREQUENT_PROGRESS = "--watch-progress-notify-interval=500ms"
"""The datastore's flag for a story in which no cache may be filled again.

An idle watch resumes from its last progress notification, and each move to another member restarts
that timer, as in etcd. So one interval for each of a story's restarts must fit into one compaction
interval. kubeadm's 5 s do that for the usual 5 minutes, but not for the 12 s above.
"""


@dataclass(frozen=True, slots=True)
class Endpoints:
    """The part of a cluster that an API server knows: the URLs of all members."""

    client_url: str
    """Separated by commas."""
    tls: CertFiles | None = None


@dataclass(slots=True)
class ApiServer(Server):
    """kube-apiserver with RBAC and client certificates, which stores in `datastore`."""

    datastore: Datastore | Endpoints
    directory: Path
    extra_flags: Sequence[str] = ()
    """Flags as --name=value, which replace others of the same name."""
    port: int = field(default_factory=lambda: free_ports(1)[0])
    program: Path = PROGRAM
    _certs: CertFiles | None = None

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.port}"

    @property
    def log(self) -> Path:
        return self.directory / "kube-apiserver.log"

    @property
    def kubeconfig(self) -> Path:
        return self.directory / "kubeconfig"

    @property
    def certs(self) -> CertFiles:
        if self._certs is None:
            raise ServerError("kube-apiserver was never started")
        return self._certs

    def client(self) -> ApiClient:
        """A new connection as administrator. Each thread needs its own."""
        return ApiClient(
            self.port, self.certs.ca_cert, self.certs.client_cert, self.certs.client_key
        )

    def start(self, timeout_seconds: float = START_SECONDS_MAX) -> float:
        """Start the process and wait for /readyz. Returns the seconds that took."""
        if not self.program.exists():
            raise ServerError(
                f"{self.program} is missing: run `python conformance/build.py {PROGRAM.name}`"
            )
        self.directory.mkdir(parents=True, exist_ok=True)
        self._certs = write_certs(self.directory / "certs")
        self.kubeconfig.write_text(json.dumps(self._kubeconfig()))
        started = time.monotonic()
        self.spawn([self.program, *self._flags(self.certs)], cwd=self.directory)
        self.wait_ready(timeout_seconds)
        return time.monotonic() - started

    def wait_ready(self, timeout_seconds: float) -> float:
        """Wait until /readyz says ok. Returns the seconds that took."""
        started = time.monotonic()

        def is_ready() -> bool:
            with self.client() as client:
                client.get_text("/readyz")
            return True

        self.wait_started(is_ready, timeout_seconds, ignoring=(OSError, ApiError), every=0.1)
        return time.monotonic() - started

    def stop(self) -> None:
        """Send SIGTERM, and wait at most `STOP_SECONDS_MAX`."""
        self.terminate(STOP_SECONDS_MAX)

    def samples(self, metric: str, **labels: str) -> list[Sample]:
        """The samples of one metric, by its full sample name, with these labels."""
        with self.client() as client:
            page = client.get_text("/metrics")
        # The page has megabytes. Parsing only the wanted lines is fast.
        lines = (line for line in page.splitlines() if line.startswith(metric))
        return [
            sample
            for sample in _parse("\n".join(lines))
            if sample.name == metric and labels.items() <= sample.labels.items()
        ]

    def metric_sum(self, metric: str, **labels: str) -> float:
        """The sum of one metric's samples with these labels; 0 if there are none."""
        return sum(sample.value for sample in self.samples(metric, **labels))

    def cache_fills(self) -> dict[tuple[str, str], float]:
        """How often each watch cache was filled by a list, by group and resource."""
        samples = self.samples("apiserver_watch_cache_initializations_total")
        assert samples, "the API server does not count the fills of its caches"
        return {(each.labels["group"], each.labels["resource"]): each.value for each in samples}

    def watch_errors(self) -> str:
        """The log's lines on why watches of the datastore have ended."""
        lines = self.log.read_text().splitlines()
        return "\n".join(line for line in lines if "watch chan error" in line)

    def _flags(self, certs: CertFiles) -> list[str]:
        flags = {
            "etcd-servers": self.datastore.client_url,
            "etcd-compaction-interval": f"{COMPACTION_INTERVAL_SECONDS}s",
            "event-ttl": f"{EVENT_TTL_SECONDS}s",
            "bind-address": "127.0.0.1",
            "secure-port": str(self.port),
            # Only used in the endpoints of the `kubernetes` Service, which refuse loopback.
            "advertise-address": "192.0.2.1",
            "service-cluster-ip-range": "10.96.0.0/16",
            "authorization-mode": "RBAC",
            "client-ca-file": str(certs.ca_cert),
            "tls-cert-file": str(certs.server_cert),
            "tls-private-key-file": str(certs.server_key),
            "service-account-issuer": "https://kubernetes.default.svc",
            "service-account-key-file": str(certs.service_account_key),
            "service-account-signing-key-file": str(certs.service_account_key),
            "v": "2",
        }
        if (etcd := self.datastore.tls) is not None:
            flags["etcd-cafile"] = str(etcd.ca_cert)
            flags["etcd-certfile"] = str(etcd.client_cert)
            flags["etcd-keyfile"] = str(etcd.client_key)
        for name, _, value in (flag.partition("=") for flag in self.extra_flags):
            flags[name.removeprefix("--")] = value
        return [f"--{name}={value}" for name, value in flags.items()]

    def _kubeconfig(self) -> dict[str, object]:
        """kubectl reads JSON, which is valid YAML."""
        files = self.certs
        cluster = {"server": self.url, "certificate-authority": str(files.ca_cert)}
        user = {
            "client-certificate": str(files.client_cert),
            "client-key": str(files.client_key),
        }
        return {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "story", "cluster": cluster}],
            "users": [{"name": "story", "user": user}],
            "contexts": [{"name": "story", "context": {"cluster": "story", "user": "story"}}],
            "current-context": "story",
        }


def _parse(text: str) -> Iterator[Sample]:
    for family in text_string_to_metric_families(text + "\n"):
        yield from family.samples
