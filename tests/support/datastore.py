"""A single-member datastore on loopback: kvshim, or etcd to prove that a test is right.

Both take the same flags. A `Datastore` owns its process. Blocking; used from the test's thread.
"""

import enum
import json
import signal
import socket
import subprocess
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from tests.support.certs import CertFiles
from tests.support.databases import new_database
from tests.support.launcher import Launcher
from tests.support.logs import require_no_traceback
from tests.support.ports import free_ports
from tests.support.process import (
    STOP_SECONDS_MAX,
    ServerError,
    StartError,
    accepts,
    http_get,
)
from tests.support.program import KVSHIM

REPOSITORY = Path(__file__).resolve().parents[2]
BUILD_DIR = REPOSITORY / "build"
ETCDCTL = BUILD_DIR / "etcdctl"

PROMISED_STOP_SECONDS = 5.0


class Kind(enum.StrEnum):
    """The program that stores the data."""

    KVSHIM = "kvshim"
    FRONT_END = "front-end"
    """kvshim with its log in PostgreSQL; all tests of a worker share that server."""
    ETCD = "etcd"
    KINE = "kine"
    """For comparison only: it has none of etcd's flags or pages, and only part of the API."""

    @property
    def binary(self) -> Path:
        return KVSHIM if self in (Kind.KVSHIM, Kind.FRONT_END) else BUILD_DIR / self.value

    @property
    def stop_seconds_max(self) -> float:
        """What kvshim promises; etcd waits up to 7 s for streams that clients hold open."""
        return PROMISED_STOP_SECONDS if self.binary == KVSHIM else STOP_SECONDS_MAX

    @property
    def stopped_code(self) -> int:
        """The exit code after SIGTERM; etcd, when finished, lets the signal itself end it."""
        return -signal.SIGTERM if self is Kind.ETCD else 0


def _free_port() -> int:
    return free_ports(1)[0]


@dataclass
class Datastore(Launcher):
    """A node whose start waits until it serves. It runs inside a `with` block."""

    kind: Kind
    directory: Path
    flags: Sequence[str] = ()
    name: str = "story"
    tls: CertFiles | None = None
    """If given, clients must use TLS and show a certificate of its CA."""
    database: str = ""
    """URL of a PostgreSQL for kvshim's log or kine's table. A `FRONT_END` gets a new one."""
    program: Sequence[str] = ()
    client_port: int = field(default_factory=_free_port)
    peer_port: int = field(default_factory=_free_port)
    metrics_port: int = field(default_factory=_free_port)

    @property
    def client_scheme(self) -> str:
        return "https" if self.tls else "http"

    @property
    def peer_scheme(self) -> str:
        return "https" if self.database else "http"

    # -- the process

    def command(self) -> list[str]:
        if self.kind is Kind.FRONT_END and not self.database:
            self.database = new_database()
        flags = self._kine_flags() if self.kind is Kind.KINE else self._etcd_flags()
        return self.command_line(self.kind.binary, flags)

    def start(self) -> float:
        """Start the process and wait until it serves. Returns the seconds that took."""
        if not self.kind.binary.exists():
            raise StartError(
                f"{self.kind.binary} is missing: run `python conformance/build.py {self.kind}`"
            )
        self.directory.mkdir(parents=True, exist_ok=True)
        command, began = self.command(), time.monotonic()
        if self.kind is Kind.ETCD and not self.program:
            self._start_etcd(command)
        else:
            self.spawn(command)
        self.wait_started(self._is_ready)
        return time.monotonic() - began

    def stop(self) -> float:
        """Send SIGTERM, unless it was stopped or killed. Returns the seconds until a clean exit."""
        if self.process is None:
            return 0.0
        return self.stop_cleanly(self.kind.stop_seconds_max, self.kind.stopped_code)

    def restart(self) -> float:
        """Stop and start. Returns the seconds of the start."""
        self.stop()
        return self.start()

    def close(self) -> None:
        """Stop the process if it still runs, and check the log for tracebacks."""
        if self.running:
            self.stop()
        require_no_traceback(self.log)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        if failure is None:
            self.close()
        self.kill()

    # -- asking it

    def etcdctl(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run etcdctl against this datastore."""
        command = [str(ETCDCTL), f"--endpoints={self.client_url}", *arguments]
        if self.tls is not None:
            command += [f"--cacert={self.tls.ca_cert}", f"--cert={self.tls.client_cert}"]
            command += [f"--key={self.tls.client_key}"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
        if check and done.returncode != 0:
            raise ServerError(f"etcdctl {' '.join(arguments)}: {done.stderr.strip()}")
        return done

    def etcdctl_json(self, *arguments: str) -> dict[str, Any]:
        """The JSON answer of an etcdctl command; keys and values in it are base64."""
        answer: dict[str, Any] = json.loads(self.etcdctl(*arguments, "-w", "json").stdout)
        return answer

    def revision(self) -> int:
        """The current revision, by a linearizable read of etcdctl."""
        return int(self.etcdctl_json("get", "-")["header"]["revision"])

    def metrics(self) -> str:
        """The metrics page."""
        status, body = self.page("/metrics")
        if status != 200:
            raise ServerError(f"/metrics answered {status}")
        return body

    def metric(self, name: str) -> float:
        """The sum of a metric's samples."""
        lines = self.metrics().splitlines()
        mine = (line for line in lines if line.startswith((f"{name} ", name + "{")))
        found = [line.rpartition(" ")[2] for line in mine]
        assert found, f"no metric {name}"
        return sum(map(float, found))

    def _start_etcd(self, command: list[str]) -> None:
        """etcd is healthy before it handles SIGTERM, but notifies systemd only afterwards."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.bind("")  # Linux chooses an abstract name
            self.spawn(command, {"NOTIFY_SOCKET": f"@{systemd.getsockname()[1:].decode()}"})
            self.wait_started(lambda: systemd.recv(64, socket.MSG_DONTWAIT))

    def _is_ready(self) -> bool:
        page = "/metrics" if self.kind is Kind.KINE else "/health?exclude=NOSPACE&exclude=CORRUPT"
        return http_get(self.metrics_url + page)[0] == 200 and accepts(self.client_port)

    def _etcd_flags(self) -> dict[str, object]:
        flags = self.usual_flags(
            {"listen-peer-urls": self.peer_url, "initial-advertise-peer-urls": self.peer_url}
        )
        if self.database:
            flags["datastore-endpoint"] = self.database
        else:
            flags["initial-cluster"] = f"{self.name}={self.peer_url}"
        if self.tls is not None:
            flags["cert-file"] = self.tls.server_cert
            flags["key-file"] = self.tls.server_key
            flags["trusted-ca-file"] = self.tls.ca_cert
            flags["client-cert-auth"] = "true"
        return flags

    def _kine_flags(self) -> dict[str, object]:
        self.data_dir.mkdir(parents=True, exist_ok=True)
        flags: dict[str, object] = {
            "listen-address": self.client_url,
            "endpoint": self.database
            or f"sqlite://{self.data_dir}/kine.db?_journal=WAL&cache=shared",
            "metrics-bind-address": f"127.0.0.1:{self.metrics_port}",
        }
        if self.tls is not None:
            flags["server-cert-file"] = self.tls.server_cert
            flags["server-key-file"] = self.tls.server_key
            flags["trusted-ca-file"] = self.tls.ca_cert
            flags["metrics-ignore-tls-config"] = "true"
        return flags


def start_together(stores: Sequence[Datastore]) -> None:
    """Start datastores at the same time. If one does not come up, all are killed."""
    try:
        with ThreadPoolExecutor(len(stores)) as pool:
            list(pool.map(Datastore.start, stores))
    except BaseException:
        for store in stores:
            store.kill()
        raise
