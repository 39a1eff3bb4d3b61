"""kubeadm runs kvshim's image as its stacked etcd: on one control plane node, then on three.

kubeadm creates certificates and static pods, and joins the members. The test replaces the kubelet:
it starts each pod's container as the manifest says. Every node has a network namespace.
"""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from conformance.build import TARGETS, binary
from conformance.build import build as build_program
from kvshim.base.version import KVSHIM_VERSION
from tests.support.container import Image, build, missing
from tests.support.process import Server
from tests.support.waiting import wait_until
from tests.system.cluster.namespaces import Namespaces, permitted

CERTIFICATES = ("etcd-ca", "etcd-server", "etcd-peer", "etcd-healthcheck-client")
PROBES = ("startupProbe", "readinessProbe", "livenessProbe")
START_SECONDS_MAX = 60.0
JOIN_SECONDS_MAX = 120.0
STOP_SECONDS_MAX = 15.0

GET = "import sys, urllib.request as r; print(r.urlopen(sys.argv[1], timeout=5).read().decode())"

CONFIG = """\
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{advertiseAddress: {address}}}
nodeRegistration: {{name: {name}, criSocket: "unix:///run/none.sock"}}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.38.0
certificatesDir: {directory}/pki
etcd:
  local:
    imageRepository: localhost/kvshim
    imageTag: {version}
    dataDir: {directory}/data
"""

pytestmark = [
    pytest.mark.skipif(bool(missing()), reason=missing()),
    pytest.mark.skipif(not permitted(), reason="needs network namespaces"),
    pytest.mark.timeout(900),
]


@dataclass(slots=True)
class Node(Server):
    """A control plane node: its folder, its address, and its etcd."""

    name: str
    directory: Path
    image: Image
    address: str
    inside: tuple[str, ...]
    pod: dict[str, Any] = field(default_factory=dict)

    @property
    def endpoint(self) -> str:
        return f"https://{self.address}:2379"

    @property
    def log(self) -> Path:
        return self.directory / "etcd.log"

    def prepare(self, first: Node | None) -> None:
        """Create kubeadm's certificates. For `kubeadm join`, the CA comes from the first node."""
        folder = self.directory / "pki" / "etcd"
        folder.mkdir(parents=True)
        if first is not None:
            for name in ("ca.crt", "ca.key"):
                shutil.copy(first.directory / "pki" / "etcd" / name, folder)
        values = {"name": self.name, "address": self.address, "directory": self.directory}
        config = CONFIG.format(version=KVSHIM_VERSION, **values)
        (self.directory / "kubeadm.yaml").write_text(config)
        for phase in CERTIFICATES:
            self.kubeadm("init", "phase", "certs", phase, f"--config={self.directory}/kubeadm.yaml")

    def kubeadm(self, *arguments: str) -> None:
        environment = {**os.environ, "KUBEADM_INIT_DRYRUN_DIR": str(self.directory)}
        command = [*self.inside, str(binary("kubeadm")), *arguments]
        subprocess.run(command, env=environment, check=True, timeout=JOIN_SECONDS_MAX)

    def init(self) -> None:
        config = f"--config={self.directory}/kubeadm.yaml"
        self.kubeadm("init", "phase", "etcd", "local", "--dry-run", config)
        self.start()

    def join(self, others: list[Node]) -> None:
        """kubeadm adds a learner, writes the pod, and promotes the member once it has caught up."""
        command = [*self.inside, str(binary("kubeadm")), *self.change("join-etcd", others)]
        with subprocess.Popen(command) as joining:
            manifest = self.directory / "etcd.yaml"
            wait_until(lambda: manifest.exists() or joining.poll() is not None, JOIN_SECONDS_MAX)
            assert manifest.exists(), "kubeadm has exited"
            self.start()
            assert joining.wait(JOIN_SECONDS_MAX) == 0, self.tail()

    def reset(self, others: list[Node]) -> None:
        """kubeadm removes the member. Its process decides itself what to do then."""
        self.kubeadm(*self.change("reset-etcd", others))

    def change(self, command: str, others: list[Node]) -> list[str]:
        """Arguments for the program in conformance/kubernetes/cmd/kubeadm, which adds commands."""
        config = f"{self.directory}/kubeadm.yaml"
        return [command, config, str(self.directory), *(other.endpoint for other in others)]

    def start(self) -> None:
        """Start the pod like the kubelet, only by the manifest."""
        self.pod = yaml.safe_load((self.directory / "etcd.yaml").read_text())["spec"]
        (container,) = self.pod["containers"]
        assert container["image"] == f"localhost/kvshim/etcd:{KVSHIM_VERSION}"
        assert self.pod["hostNetwork"]
        folders = {each["name"]: Path(each["hostPath"]["path"]) for each in self.pod["volumes"]}
        for folder in folders.values():
            folder.mkdir(parents=True, exist_ok=True)
        command = self.image.command(
            self.directory / self.name,
            container["command"],
            {folders[each["name"]]: each["mountPath"] for each in container["volumeMounts"]},
            environment=[f"{each['name']}={each['value']}" for each in container.get("env", ())],
            network=Path("/run/netns", self.inside[-1]),
        )
        self.spawn(command)

    def stop(self) -> int:
        self.send_signal(signal.SIGTERM)
        return self.wait_exit(STOP_SECONDS_MAX)

    def wait_for_probes(self) -> None:
        """Wait until every address that the manifest gives to the kubelet answers with 200."""
        (container,) = self.pod["containers"]
        ports = {each["name"]: each["containerPort"] for each in container["ports"]}
        for probe in PROBES:
            asked = container[probe]["httpGet"]
            url = f"http://{asked['host']}:{ports[asked['port']]}{asked['path']}"
            command = [*self.inside, sys.executable, "-c", GET, url]
            wait_until(
                partial(subprocess.run, command, capture_output=True, check=True),
                START_SECONDS_MAX,
                lambda probe=probe: f"{probe}: {self.tail()}",
                ignoring=subprocess.CalledProcessError,
                every=0.2,
            )

    def members(self) -> set[tuple[str, str, str]]:
        """Name, state, and whether it is a learner."""
        lines = [line.split(", ") for line in self.etcdctl("member", "list").splitlines()]
        return {(name, state, learner) for _, state, name, _, _, learner in lines}

    def etcdctl(self, *arguments: str) -> str:
        folder = self.directory / "pki" / "etcd"
        keys = [f"--cacert={folder}/ca.crt", f"--cert={folder}/healthcheck-client.crt"]
        keys += [f"--key={folder}/healthcheck-client.key", f"--endpoints={self.endpoint}"]
        command = [str(binary("etcdctl")), *keys, *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[list[Node]]:
    for name in ("kubeadm", "etcdctl"):
        build_program(TARGETS[name])
    name = f"localhost/kvshim/etcd:{KVSHIM_VERSION}"
    image = Image.unpack(build(), name, tmp_path / "image")
    network = Namespaces(seed=1)
    made = []
    try:
        for name in ("one", "two", "three"):
            address, inside = network.open(name)
            (tmp_path / name).mkdir()
            made.append(Node(name, tmp_path / name, image, address, tuple(inside)))
        yield made
    finally:
        for node in made:
            node.terminate(STOP_SECONDS_MAX)
        network.close()


def test_kubeadm_runs_three_control_plane_nodes_on_kvshim(nodes: list[Node]) -> None:
    first, *others = nodes
    first.prepare(None)
    first.init()
    first.wait_for_probes()
    first.etcdctl("put", "greeting", "hello")

    for number, node in enumerate(others, 1):
        node.prepare(first)
        node.join(nodes[:number])
        node.wait_for_probes()
        assert node.etcdctl("get", "greeting", "--print-value-only") == "hello\n"
    assert first.members() == {(node.name, "started", "false") for node in nodes}

    assert first.stop() == 0
    others[0].etcdctl("put", "greeting", "still here")
    first.start()  # the kubelet does this too, with the same --initial-cluster
    first.wait_for_probes()
    assert first.etcdctl("get", "greeting", "--print-value-only") == "still here\n"

    last = nodes[-1]
    last.reset(nodes)
    assert first.members() == {(node.name, "started", "false") for node in nodes[:-1]}
    assert last.wait_exit(STOP_SECONDS_MAX) == 0, last.tail()
