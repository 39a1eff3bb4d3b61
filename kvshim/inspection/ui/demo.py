"""The made-up cluster of `kvshim ui --demo`: a real store with two hours of history, and times.

A shop runs on three nodes. A release of `web` fails after a setting was changed, and a little later
someone deletes the namespace `staging`. Only the times differ from one run to the next.
"""

import copy
import json
import random
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

from kvshim.admin.status import NOT_COUNTED, BackupReport, MemberStatus, MemberView, NodeStatus
from kvshim.backup.layout.times import format_time
from kvshim.base.types import KeyRange, LeaseID
from kvshim.base.version import AUTOMATIC_VERSION, FORMAT_VERSION
from kvshim.cluster.operator.status_values import with_diagnosis
from kvshim.cluster.upkeep.times_file import TimeNote, TimesFile
from kvshim.config.role_numbers import ROLE_NUMBERS_DEFAULT
from kvshim.inspection.kubernetes.keys import Name, make_key
from kvshim.inspection.scratch import scratch_dir
from kvshim.inspection.ui import demo_objects as objects
from kvshim.inspection.ui.demo_objects import Object
from kvshim.store.backend.member_file import MemberNote, write_member
from kvshim.store.mvcc.offline import opened_store

_SEED: Final = 7
_CLUSTER_ID: Final = 0x5F3A9C0E1B2D4A67
_SECONDS: Final = 2 * 3600
_NODES: Final = ("node-1", "node-2", "node-3")
_APPS: Final = {
    "shop": {"web": 6, "cart": 3, "checkout": 3, "catalog": 4, "search": 2},
    "staging": {"web": 2, "cart": 1, "checkout": 1},
    "payments": {"gateway": 3, "ledger": 2},
    "monitoring": {"grafana": 1, "prometheus": 2, "alertmanager": 3},
    "kube-system": {"coredns": 2, "metrics-server": 1},
}
_CONTROLLERS: Final = "kube-controller-manager"


@contextmanager
def demo_cluster() -> Iterator[tuple[Path, Callable[[], NodeStatus]]]:
    """A temporary data directory, and the status that its node might give."""
    now_ms = int(time.time()) * 1000
    story = _Story(now_ms - _SECONDS * 1000)
    story.play()
    with scratch_dir() as data_dir:
        revision = _write(data_dir, story)
        yield data_dir, partial(_status, now_ms, revision, (data_dir / "kv-1.db").stat().st_size)


class _Story:
    """Collects writes as (second, key, value); None deletes. Those of second 0 are compacted."""

    def __init__(self, start_ms: int) -> None:
        self.start_ms = start_ms
        self.writes: list[tuple[int, bytes, bytes | None]] = []
        self._second = 0
        self._random = random.Random(_SEED)
        self._objects: dict[Name, Object] = {}

    def play(self) -> None:
        self._install()
        events: dict[int, Callable[[], None]] = {
            95: lambda: self._release("payments", "ledger", "2.3.0"),
            78: lambda: self._release("staging", "web", "1.4.2"),
            52: lambda: self._release("shop", "catalog", "1.5.0"),
            44: self._rotate_password,
            31: self._change_setting,
            27: lambda: self._release("shop", "web", "1.4.2", "CrashLoopBackOff"),
            9: lambda: self._delete_namespace("staging"),
            5: self._change_memory_limit,
            4: lambda: self._scale("shop", "cart", 4),
            2: lambda: self._release("shop", "search", "1.5.0"),
        }
        for second in range(10, _SECONDS + 1, 10):
            self._second = second
            self._routine(second)
            minutes_ago, rest = divmod(_SECONDS - second, 60)
            if not rest and minutes_ago in events:
                events[minutes_ago]()
        self.writes.sort(key=lambda write: write[0])

    def _install(self) -> None:
        custom = Name("customresourcedefinitions", "", "certificates.cert-manager.io")
        self._create(custom, "helm", objects.definition(custom.name))
        for node in _NODES:
            status = {"capacity": {"cpu": "4", "memory": "8Gi"}, "heartbeatTime": self._now()}
            self._create(Name("nodes", "", node), "kubelet", {"status": status})
            self._create(Name("leases", "kube-node-lease", node), "kubelet", {"spec": {}})
        for holder in ("kube-scheduler", _CONTROLLERS):
            self._create(Name("leases", "kube-system", holder), holder, {"spec": {}})
        for namespace in (*_APPS, "kube-node-lease", "default"):
            active = {"status": {"phase": "Active"}}
            self._create(Name("namespaces", "", namespace), "kubectl-create", active)
            self._create(Name("serviceaccounts", namespace, "default"), _CONTROLLERS, {})
            for app, replicas in _APPS.get(namespace, {}).items():
                self._install_app(namespace, app, replicas)
        for title in ("nodes", "pods", "network", "storage", "apiserver", "checkout"):
            fields = objects.dashboard(title, self._random.randint(400, 2400))
            self._create(Name("configmaps", "monitoring", f"dashboard-{title}"), "helm", fields)
        for version in range(1, 29):  # Helm keeps every release unless it is told otherwise
            fields = objects.secret({"release": self._random.randbytes(70_000 + 900 * version)})
            name = Name("secrets", "monitoring", f"sh.helm.release.v1.monitoring.v{version}")
            self._create(name, "helm", fields)

    def _install_app(self, namespace: str, app: str, replicas: int) -> None:
        address = f"10.96.{self._random.randrange(256)}.{self._random.randrange(2, 255)}"
        settings = {"LOG_LEVEL": "info", "DB_HOST": f"db.{namespace}.svc", "DB_POOL_SIZE": "20"}
        for resource, name, fields in (
            ("configmaps", f"{app}-settings", {"data": settings}),
            ("secrets", f"{app}-db", objects.secret({"password": b"made-up"})),
            ("services", app, objects.service(app, address)),
            ("certificates.cert-manager.io", app, {"spec": {"dnsNames": [f"{app}.example.com"]}}),
            ("deployments", app, objects.workload(app, "1.4.1", replicas)),
        ):
            self._create(Name(resource, namespace, name), "helm", fields)
        self._roll_out(Name("deployments", namespace, app), "Running")

    def _routine(self, second: int) -> None:
        for name in self._named("leases"):
            if name.namespace == "kube-system" or second % 20 == 0:
                holder = "kubelet" if name.name in _NODES else name.name
                self._set(name, holder, ("spec", "renewTime"), self._now())
        if second % 400 == 20:
            node = Name("nodes", "", _NODES[second // 400 % 3])
            self._set(node, "kubelet", ("status", "heartbeatTime"), self._now())
        if second % 900 == 300:
            self._run_job(Name("jobs", "payments", f"reconcile-{29_870_000 + second // 60}"))
        if self._random.random() < 0.12 and second < _SECONDS - 900:
            replicas = self._random.randint(2, 4)
            self._scale("shop", self._random.choice(["search", "checkout"]), replicas)
        for name in self._named("pods"):
            status = self._objects[name]["status"]
            if status["reason"] == "CrashLoopBackOff" and self._random.random() < 0.03:
                if second < _SECONDS - 600:
                    self._set(name, "kubelet", ("status", "restarts"), status["restarts"] + 1)
                self._event(name, "BackOff", "Back-off restarting failed container")

    def _release(self, namespace: str, app: str, version: str, outcome: str = "Running") -> None:
        name = Name("deployments", namespace, app)
        path = ("spec", "template", "spec", "containers", 0, "image")
        self._set(name, "kubectl-set", path, f"registry.example.com/{app}:{version}")
        self._roll_out(name, outcome)

    def _roll_out(self, name: Name, outcome: str) -> None:
        deployment, old_pods = self._objects[name], self._pods_of(name)
        replica_set = Name("replicasets", name.namespace, f"{name.name}-{self._suffix(9)}")
        owner = objects.owned_by("deployments", deployment)
        self._create(replica_set, _CONTROLLERS, {"spec": deployment["spec"]}, owner)
        for _ in range(deployment["spec"]["replicas"]):
            self._start_pod(replica_set, outcome)
            if old_pods:
                self._delete(old_pods.pop())

    def _scale(self, namespace: str, app: str, replicas: int) -> None:
        name = Name("deployments", namespace, app)
        pods = self._pods_of(name)
        if replicas != len(pods):
            self._set(name, _CONTROLLERS, ("spec", "replicas"), replicas)
        for pod in pods[replicas:]:
            self._delete(pod)
        replica_set = Name("replicasets", namespace, pods[0].name.rpartition("-")[0])
        for _ in range(replicas - len(pods)):
            self._start_pod(replica_set, "Running")

    def _start_pod(self, owner: Name, outcome: str) -> Name:
        name = Name("pods", owner.namespace, f"{owner.name}-{self._suffix(5)}")
        made_by = self._objects[owner]
        spec = {**made_by["spec"]["template"]["spec"], "nodeName": self._random.choice(_NODES)}
        fields = {"spec": spec, "status": {"reason": "ContainerCreating", "restarts": 0}}
        self._create(name, _CONTROLLERS, fields, objects.owned_by(owner.resource, made_by))
        self._event(name, "Scheduled", f"Assigned to {spec['nodeName']}")
        self._wait(self._random.randint(4, 14))
        self._set(name, "kubelet", ("status", "reason"), outcome)
        return name

    def _run_job(self, name: Name) -> None:
        spec = {"template": {"spec": objects.pod_spec("reconcile", "0.9.4")}}
        self._create(name, _CONTROLLERS, {"spec": spec, "status": {"succeeded": 0}})
        pod = self._start_pod(name, "Completed")
        self._set(name, _CONTROLLERS, ("status", "succeeded"), 1)
        self._delete(pod)

    def _rotate_password(self) -> None:
        data = objects.secret({"password": b"also made up"})["data"]
        self._set(Name("secrets", "payments", "ledger-db"), "external-secrets", ("data",), data)

    def _change_setting(self) -> None:
        name = Name("configmaps", "shop", "web-settings")
        self._set(name, "kubectl-edit", ("data", "DB_HOST"), "db.staging.svc")

    def _change_memory_limit(self) -> None:
        path = ("spec", "template", "spec", "containers", 0, "resources", "limits", "memory")
        self._set(Name("deployments", "shop", "web"), "kubectl-edit", path, "1Gi")

    def _delete_namespace(self, namespace: str) -> None:
        own = Name("namespaces", "", namespace)
        self._objects[own]["metadata"]["deletionTimestamp"] = self._now()
        self._store(own)  # a deletion leaves no field manager
        self._wait(5)
        for name in [each for each in self._objects if each.namespace == namespace]:
            self._delete(name)
        self._wait(6)
        self._delete(own)

    def _event(self, about: Name, reason: str, message: str) -> None:
        name = Name("events", about.namespace, f"{about.name}.{self._suffix(16)}")
        involved = {"kind": "Pod", "namespace": about.namespace, "name": about.name}
        fields = {"involvedObject": involved, "reason": reason, "message": message}
        self._create(name, "kubelet", fields)

    def _create(self, name: Name, manager: str, fields: Object, more: Object | None = None) -> None:
        metadata = {
            "name": name.name,
            **({"namespace": name.namespace} if name.namespace else {}),
            "uid": str(uuid.UUID(int=self._random.getrandbits(128), version=4)),
            "creationTimestamp": self._now(),
            **(more or {}),
        }
        self._objects[name] = objects.new_object(name.resource, metadata, copy.deepcopy(fields))
        self._put(name, manager)

    def _set(self, name: Name, manager: str, path: tuple[str | int, ...], value: object) -> None:
        parent: Any = self._objects[name]
        for step in path[:-1]:
            parent = parent[step]
        parent[path[-1]] = value
        self._put(name, manager)

    def _put(self, name: Name, manager: str) -> None:
        content = self._objects[name]
        entry = {"manager": manager, "operation": "Update", "time": self._now()}
        content["metadata"]["managedFields"] = [entry]
        self._store(name)

    def _store(self, name: Name) -> None:
        self.writes.append((self._second, make_key(name), json.dumps(self._objects[name]).encode()))

    def _delete(self, name: Name) -> None:
        del self._objects[name]
        self.writes.append((self._second, make_key(name), None))

    def _named(self, resource: str) -> list[Name]:
        return [name for name in self._objects if name.resource == resource]

    def _pods_of(self, deployment: Name) -> list[Name]:
        begins = f"pods/{deployment.namespace}/{deployment.name}-"
        return [name for name in self._named("pods") if str(name).startswith(begins)]

    def _wait(self, seconds: int) -> None:
        if self._second:
            self._second = min(self._second + seconds, _SECONDS)

    def _now(self) -> str:
        return format_time(self.start_ms + self._second * 1000)

    def _suffix(self, length: int) -> str:
        return "".join(self._random.choices("bcdfghjklmnpqrstvwxz2456789", k=length))


def _write(data_dir: Path, story: _Story) -> int:
    """Write the store and the notes of its times, as a node would have. Returns the revision."""
    revisions: dict[int, int] = {}  # the last one of each second
    with opened_store(data_dir / "kv-1.db") as store, store.write() as batch:
        for second, key, value in story.writes:
            txn = batch.begin()
            if value is None:
                txn.delete_range(KeyRange.of(key, b""))
            else:
                txn.put(key, value, LeaseID(0))
            txn.finish()
            revisions[second] = batch.revision
        batch.compact(revisions[0])
    write_member(data_dir, MemberNote(cluster_id=_CLUSTER_ID, member_id=1, generation=1))
    times, earlier = TimesFile(data_dir, _CLUSTER_ID), 0
    for second, revision in revisions.items():
        time_ms = story.start_ms + second * 1000
        times.append(TimeNote(time_ms - 1, earlier, time_ms, revision))
        earlier = revision
    return earlier


def _status(start_ms: int, revision: int, size: int) -> NodeStatus:
    members = [
        MemberStatus(
            id=0x8E9E05C52164694D * number % 2**64,
            name=name,
            role="voter",
            leads=number == 1,
            reached=True,
            lag_entries=0,
            peer_urls=[f"https://192.0.2.{number}:2380"],
            client_urls=[f"https://192.0.2.{number}:2379"],
            failure_domain="",
            program_version=FORMAT_VERSION,
        )
        for number, name in enumerate(_NODES, 1)
    ]
    own = members[0]
    backup = BackupReport(
        member_id=own.id,
        url="s3://backups/demo",
        sends=True,
        sent_ms=int(time.time() * 1000) - 2000,
        full_backup_ms=start_ms - 1_300_000,
        verified_ms=start_ms - 1_300_000,
    )
    view = MemberView(
        cluster_id=_CLUSTER_ID,
        member_id=own.id,
        name=own.name,
        leader_id=own.id,
        leader_since=format_time(start_ms - 12 * 86_400_000),
        term=4,
        revision=revision,
        applied_index=revision,
        commit_index=revision,
        cluster_version=AUTOMATIC_VERSION,
        program_version=FORMAT_VERSION,
        db_bytes=size,
        db_bytes_in_use=size,
        quota_bytes=64 << 20,
        wanted=ROLE_NUMBERS_DEFAULT,
        backups=[backup],
        members=members,
        quorum=NOT_COUNTED,
    )
    status = NodeStatus(view, (), None, backup_configured=True)
    return with_diagnosis(status, reads=True, writes=True, stores=[view])
