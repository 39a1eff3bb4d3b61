"""Starts a datastore of one or three members, with TLS for clients and peers, and reads its usage.

Each program is set up as its manual recommends: kvshim with `add-node` and `join`, etcd with a list
of members and their certificates. Blocking. A `Store` owns its processes.
"""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from bench import usage
from bench.nodes import NAMES, READY_SECONDS_MAX, kvshim
from bench.trial import Contender
from tests.support.certs import CertFiles, write_certs
from tests.support.datastore import Datastore, Kind, start_together
from tests.support.logs import require_no_traceback
from tests.support.waiting import wait_until

KINE_DEFAULTS = (
    "_journal_mode=WAL&_busy_timeout=30000&_synchronous=NORMAL&_txlock=immediate"
    "&_stmt_cache_size=20&cache=shared"
)
"""The settings of SQLite when kine is given no endpoint, as in K3s."""

COUNTERS = {
    "etcd_network_client_grpc_received_bytes_total": "request bytes",
    "etcd_debugging_mvcc_events_total": "events",
    "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds_count": (
        "responses without events"
    ),
    "etcd_disk_wal_fsync_duration_seconds_count": "syncs",
}


@dataclass(frozen=True, slots=True)
class Reading:
    """The usage of each member at one point in time."""

    at: float
    cpu_seconds: Sequence[float]
    memory: Sequence[usage.Memory]

    def cpu_seconds_since(self, earlier: Reading) -> float:
        """Return the CPU time of all members together."""
        return sum(self.cpu_seconds) - sum(earlier.cpu_seconds)

    def cpu_percent_since(self, earlier: Reading) -> float:
        """Return the share of one core that all members used together."""
        return 100 * self.cpu_seconds_since(earlier) / (self.at - earlier.at)

    @property
    def largest(self) -> usage.Memory:
        """The highest value of any member, for each kind of memory."""
        return usage.Memory(
            max(each.rss_mib for each in self.memory),
            max(each.rss_peak_mib for each in self.memory),
            max(each.anonymous_mib for each in self.memory),
        )


@dataclass
class _Member(Datastore):
    """A member whose peers use TLS."""

    disk: Path | None = None
    """Where its data directory is, if not beside its log."""

    @property
    def data_dir(self) -> Path:
        return self.disk / self.name if self.disk else super().data_dir

    @property
    def peer_url(self) -> str:
        return f"https://127.0.0.1:{self.peer_port}"

    def _etcd_flags(self) -> dict[str, object]:
        flags = super()._etcd_flags()
        if self.kind is Kind.KVSHIM:
            del flags["initial-cluster"]
            if "join" not in self.program:  # with these, a first node would create no CA
                del flags["listen-peer-urls"], flags["initial-advertise-peer-urls"]
        elif self.tls is not None:
            flags["peer-cert-file"] = self.tls.server_cert
            flags["peer-key-file"] = self.tls.server_key
            flags["peer-trusted-ca-file"] = self.tls.ca_cert
            flags["peer-client-cert-auth"] = "true"
        return flags

    def _kine_flags(self) -> dict[str, object]:
        endpoint = f"sqlite://{self.data_dir}/state.db?{KINE_DEFAULTS}"
        return super()._kine_flags() | {"endpoint": endpoint}


@dataclass(slots=True)
class Store:
    """The members of one datastore."""

    contender: Contender
    tls: CertFiles
    members: list[Datastore] = field(default_factory=list)

    @property
    def client_urls(self) -> str:
        return ",".join(member.client_url for member in self.members)

    def read(self) -> Reading:
        """Read the members' usage. Raises `StartError` if one has exited."""
        for member in self.members:
            member.require_running()
        pids = [member.pid for member in self.members]
        cpu_seconds = [usage.cpu_seconds(pid) for pid in pids]
        return Reading(time.monotonic(), cpu_seconds, [usage.memory(pid) for pid in pids])

    def requests(self) -> Counter[str]:
        """Count the messages that clients have sent, by method, and `COUNTERS`, on all members."""
        found: Counter[str] = Counter()
        for member in self.members:
            for family in text_string_to_metric_families(member.metrics()):
                for sample in family.samples:
                    if sample.name == "grpc_server_msg_received_total":
                        found[sample.labels["grpc_method"]] += int(sample.value)
                    elif sample.name in COUNTERS:
                        found[COUNTERS[sample.name]] += int(sample.value)
        return found


@contextmanager
def running(
    contender: Contender, size: int, directory: Path, disk: Path | None = None
) -> Iterator[Store]:
    """Run an empty datastore with this many voters until the block ends."""
    store = Store(contender, write_certs(directory / "certs"))
    for name in NAMES[:size]:
        member = _Member(contender.kind, directory / name, contender.flags, name, store.tls)
        member.program, member.disk = [str(contender.program)], disk
        store.members.append(member)
    try:
        if contender.kind is Kind.ETCD:
            _start_as_listed(store.members)
        else:
            _start_by_joining(store.members)
        yield store
        for member in store.members:
            require_no_traceback(member.log)
    finally:
        for member in store.members:
            member.kill()


def _start_as_listed(members: Sequence[Datastore]) -> None:
    listed = ",".join(f"{member.name}={member.peer_url}" for member in members)
    for member in members:
        member.flags = [f"--initial-cluster={listed}", *member.flags]
    start_together(members)


def _start_by_joining(members: Sequence[Datastore]) -> None:
    first, *others = members
    first.start()
    for member in others:
        line = kvshim("add-node", first.data_dir, f"--address=127.0.0.1:{first.peer_port}")
        member.program = [*member.program, "join", line.split()[2]]
        member.start()

    def all_vote() -> bool:
        listed = first.etcdctl_json("member", "list")["members"]
        return sum(not each.get("isLearner") for each in listed) == len(members)

    if others:
        wait_until(all_vote, READY_SECONDS_MAX, first.tail, every=0.5)
