"""The rows of commands. They run in this order: beside a node with backups, then after its stop.

A row's name begins with its command. etcd has rows of the same names for what it can do too.
"""

import math
import os
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from bench.everything.clients import GrpcCaller
from bench.everything.meter import SECONDS_MAX, Row, RowMeter, WrongAnswer, require
from bench.everything.objects import SHOP, Workload
from bench.everything.requests import ApiScene
from tests.inspection.ui.support import running_ui
from tests.support.datastore import BUILD_DIR, Kind
from tests.support.kine_file import KineFile
from tests.support.ports import free_ports
from tests.support.process import inherited_environment
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import JoiningMember
from tests.system.cluster.member import Member

LEFT_OUT = {
    "need systemd or a Kubernetes distribution": (
        "setup",
        "install-service",
        "certs install",
        "migrate plan",
        "migrate check",
    ),
    "needs PostgreSQL": ("move",),
    "need an outdated node, and read no objects": ("serve-anyway", "backup dismiss"),
    "use no store": ("notify test", "with-server", "completion", "version", "help"),
}
"""The commands without a row, by the reason."""

ETCD_FLAGS = ("--peer-auto-tls", "--snapshot-count=10", "--snapshot-catchup-entries=5")
"""As with kvshim, a new member gets a snapshot, over TLS."""


@dataclass(slots=True)
class CommandScene:
    """Two members, of which the second joins late. Commands run in `directory`."""

    first: Member
    second: Member
    api: ApiScene
    directory: Path
    meter: RowMeter
    probe: ExitStack
    words: dict[str, object] = field(default_factory=dict)
    """What `{name}` stands for in a command line."""

    def run(self, program: Path, line: str, expected: str) -> None:
        """Run a command without a terminal. It must succeed, and print `expected`."""
        with subprocess.Popen(
            [program, *(word.format_map(self.words) for word in shlex.split(line))],
            cwd=self.directory,
            env=inherited_environment() | {"TMPDIR": str(self.directory)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        ) as process:
            assert process.stdout
            parts = iter(partial(os.read, process.stdout.fileno(), 1 << 16), b"")
            output = b"".join(self.meter.awaited(parts)).decode()
        if process.returncode or expected not in output:
            raise WrongAnswer(f"{line}: exit code {process.returncode}: {output[-600:]}")

    def start(self) -> None:
        self.first.start(f"{self.first.name}={self.first.peer_url}")
        self._wait_for_data(self.first)

    def stop(self) -> None:
        self.probe.close()
        self.first.stop()

    def watch(self) -> None:
        self.probe.enter_context(self.meter.probing(self.first))

    def restart_with_backups(self) -> None:
        backups = self.directory / "backups"
        backups.mkdir()
        self.stop()
        self.first.flags = [f"--backup-to={backups}"]
        self.start()
        wait_until(lambda: any(backups.rglob("*.proved")), SECONDS_MAX, self.first.tail, every=0.2)
        self.watch()

    def incident(self) -> None:
        """Release every application, and a second later delete the large namespace."""
        self.api.change()
        moment = math.ceil(time.time())
        time.sleep(moment + 0.1 - time.time())
        keys = self.api.workload.shop
        self.api.client.write({"request_delete_range": {"key": key}} for key in keys)
        self.words |= {
            "filled": self.api.filled_revision,
            "changed": self.api.changed_revision,
            "moment": datetime.fromtimestamp(moment, UTC).isoformat(),
        }

    def join(self) -> None:
        first, second = self.first, self.second
        if isinstance(second, JoiningMember):
            second.join(first)
        else:
            self.api.client.call("Cluster/MemberAdd", peerURLs=[second.peer_url], isLearner=True)
            both = ",".join(f"{each.name}={each.peer_url}" for each in (first, second))
            second.start(both, "existing")
        self._wait_for_data(second)

    def write_kine_file(self) -> None:
        objects = self.api.workload.objects.items()
        KineFile(self.directory / "state.db").write(*((k.decode(), v) for k, v in objects))

    def first_view(self) -> None:
        """Start `kvshim ui`, and ask all that its page first asks."""
        recent = {"span": 3600, "quiet": 1}
        questions = {"health": {}, "usage": {}, "reach": {}, "activity": recent}
        questions["changes"] = recent | {"limit": 50, "fold": 1}
        with running_ui(self.directory, f"--data-dir={self.first.data_dir}") as ui:
            asked = (ui.get(name, **parameters) for name, parameters in questions.items())
            _, usage, *_ = self.meter.awaited(asked)
        workload = self.api.workload
        require(usage["total"]["keys"], len(workload.objects) - len(workload.shop))

    def _wait_for_data(self, member: Member) -> None:
        """A joining kvshim passes on the first member's answers, until it has the data itself."""

        def has_data() -> bool:
            member.require_running()
            status = member.status()
            if status is None or status.header.revision < self.api.filled_revision:
                return False
            return (status.header.member_id == status.leader) == (member is self.first)

        def output() -> Iterator[None]:
            while not member.status():
                size = member.log.stat().st_size
                wait_until(partial(has_news, size), SECONDS_MAX, member.tail, every=0.1)
                yield

        def has_news(size: int) -> bool:
            member.require_running()
            return member.log.stat().st_size > size or member.status() is not None

        list(self.meter.awaited(output()))
        wait_until(has_data, SECONDS_MAX, member.tail, every=0.1)


@contextmanager
def scene(
    kind: Kind, workload: Workload, directory: Path, meter: RowMeter
) -> Iterator[CommandScene]:
    """A stopped node that holds the objects."""
    first, second = (_member(kind, directory / name) for name in ("first", "second"))
    with ExitStack() as stack:
        stack.callback(first.kill)
        stack.callback(second.kill)
        api = ApiScene(stack.enter_context(closing(GrpcCaller(first.target, meter))), workload)
        made = CommandScene(first, second, api, directory, meter, stack.enter_context(ExitStack()))
        made.words = {"data": f"--data-dir={first.data_dir}", "url": first.client_url}
        made.words |= {"peer": f"{first.host}:{first.peer_port}", "backups": directory / "backups"}
        made.start()
        api.fill()
        made.stop()
        yield made


def _member(kind: Kind, directory: Path) -> Member:
    client, peer, metrics = free_ports(3)
    make, flags = (Member, ETCD_FLAGS) if kind is Kind.ETCD else (JoiningMember, ())
    ports = (client, peer, peer, metrics)
    return make(kind, directory.name, directory, *ports, flags, peer_scheme="https")


def _kvshim(line: str, expected: str = "") -> Callable[[CommandScene], None]:
    return lambda scene: scene.run(Kind.KVSHIM.binary, line, expected)


def _etcd(program: str, line: str) -> Callable[[CommandScene], None]:
    return lambda scene: scene.run(BUILD_DIR / program, line, "")


_START = Row("start of a node", CommandScene.start, is_needed=True)
_INCIDENT = Row("", CommandScene.incident)
_JOIN = Row("join", CommandScene.join, is_needed=True)
_IMAGES = "SELECT field(object, 'spec.containers[0].image'), count(*) FROM objects GROUP BY 1"
_OBJECT = "deploy/app-1 -n team-0"

KVSHIM_ROWS: tuple[Row[CommandScene], ...] = (
    _START,
    Row("", CommandScene.restart_with_backups),
    _INCIDENT,
    Row("status", _kvshim("status {data}", "first")),
    Row("du", _kvshim("du {data}", "pods")),
    Row("show", _kvshim(f"show {_OBJECT} {{data}}", "kind: Deployment")),
    Row("history", _kvshim("history {data}", SHOP)),
    Row("history of a namespace", _kvshim("history -n team-0 --diff {data}", "image")),
    Row("diff", _kvshim("diff --since-revision {filled} {data}", "app-1")),
    Row("sql", _kvshim(f'sql "{_IMAGES}" {{data}}', "registry.example.com")),
    Row("select -l", _kvshim("select pods -l app=app-1 {data}", "team-0")),
    Row("undo", _kvshim(f"undo ns/{SHOP} --revision {{changed}} -o undo.yaml {{data}}", "kubectl")),
    Row("ui, the first view", CommandScene.first_view),
    Row("report", _kvshim("report - {data}", "first")),
    Row("backup now", _kvshim("backup now --pin kept {data}"), is_needed=True),
    Row("backup list", _kvshim("backup list {data}", "kept")),
    Row("backup verify", _kvshim("backup verify {data}")),
    Row("backup unpin", _kvshim("backup unpin kept {data}")),
    Row("backup prune", _kvshim("backup prune {data}")),
    Row("show from backups", _kvshim(f"show {_OBJECT} --from {{backups}}", "kind: Deployment")),
    Row(
        "restore --at",
        _kvshim("restore --from {backups} --at {moment} --rehearse --data-dir restored"),
    ),
    Row("import --from-endpoint", _kvshim("import --from-endpoint {url} --data-dir copied")),
    Row("add-node", _kvshim("add-node --address {peer} {data}", "kvshim join"), is_needed=True),
    _JOIN,
    Row("roles", _kvshim("roles {data}")),
    Row("certs", _kvshim("certs {data}")),
    Row("certs client", _kvshim("certs client --into client {data}")),
    Row("repair", _kvshim("repair --member second {data}")),
    Row("remove-node", _kvshim("remove-node second {data}"), is_needed=True),
    Row("", CommandScene.stop),
    Row("export", _kvshim("export snapshot.db {data}"), is_needed=True),
    Row("import of a snapshot", _kvshim("import snapshot.db --data-dir imported")),
    Row("", CommandScene.write_kine_file),
    Row("import of kine's file", _kvshim("import state.db --data-dir from-kine")),
    Row("recover", _kvshim("recover --from-this-node --yes {data}")),
)

ETCD_ROWS: tuple[Row[CommandScene], ...] = (
    _START,
    Row("", CommandScene.watch),
    _INCIDENT,
    Row("status", _etcd("etcdctl", "--endpoints {url} endpoint status")),
    Row("backup now", _etcd("etcdctl", "--endpoints {url} snapshot save saved.db"), is_needed=True),
    _JOIN,
    Row("", CommandScene.stop),
    Row("import of a snapshot", _etcd("etcdutl", "snapshot restore saved.db --data-dir imported")),
)
