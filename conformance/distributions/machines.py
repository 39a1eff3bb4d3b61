"""Made-up machines in namespaces, on a network that has no connection to the host's."""

import json
import shlex
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil

from conformance.distributions.stand_ins import CERT, K3S, KEY, KUBECONFIG, SNAP
from tests.support.datastore import REPOSITORY
from tests.support.distributions import k3s_files, microk8s_files
from tests.support.messages import without_progress
from tests.support.program import KVSHIM

ENVIRONMENT = {"PATH": "/run/lab/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root"}
COMMAND_SECONDS_MAX = 400


@dataclass
class Machine:
    address: str
    enter: Sequence[str]
    distribution: str = ""

    @property
    def name(self) -> str:
        return self.address.replace("192.0.2.", "node-")

    def run(self, script: str, stdin: str = "", code: int = 0) -> str:
        """Run bash as root, up to the first failure. Returns all output."""
        return _run([*self.enter, "bash", "-ec", f"cd; {script}"], stdin, code)

    def write(self, path: str | Path, text: str) -> None:
        self.run(f"install -D -m 644 /dev/stdin {Path('/', path)}", text)

    def kubectl(self, arguments: str, stdin: str = "") -> str:
        return self.run(f"{self.distribution} kubectl {arguments}", stdin)

    def wait_ready(self) -> None:
        self.run(f"""
            server=$(ls /run/units/* | grep -E 'k3s|k0scontroller|kubelite')
            trap 'tail /run/lab/shared/$HOSTNAME-*.log' ERR
            for page in readyz api/v1/namespaces/{{default/services/kubernetes,kube-system}}; do
                until curl -fks --cert {CERT} --key {KEY} https://127.0.0.1:6443/$page; do
                    kill -0 $(cat $server); sleep 0.5
                done
            done
        """)

    def config_maps(self) -> list[str]:
        self.wait_ready()
        return self.kubectl("get configmaps -o jsonpath={.items[*].metadata.name}").split()

    def reboot(self) -> None:
        self.run("for unit in $(ls /run/units); do systemctl stop $unit; done")
        self.run("for unit in $(ls -r /etc/enabled); do systemctl start $unit; done")

    def install_k3s(self, *flags: str) -> None:
        tls = [K3S / "tls/etcd" / name for name in ("server-ca", "client")]
        self._install("k3s", k3s_files(*flags), tls)
        self.run(f"chmod 700 {K3S} {K3S}/tls; systemctl enable --now k3s")

    def install_k0s(self, *flags: str) -> None:
        """As `k0s install controller`, this does not start it."""
        self.distribution = "k0s"
        self.run(shlex.join(["k0s", "install", "controller", *flags]))

    def install_microk8s(self) -> None:
        tls = [SNAP / "certs/ca", SNAP / "var/kubernetes/backend/cluster"]
        self.run(f"mkdir -p {SNAP.parent}/7; ln -s 7 {SNAP}")
        self.write(SNAP / "credentials/client.config", json.dumps(KUBECONFIG))
        self._install("microk8s", microk8s_files(), tls)
        self.run("microk8s configure")
        for name in ("kubelite", "k8s-dqlite", "apiserver-kicker"):
            unit = f"/etc/systemd/system/snap.microk8s.daemon-{name}.service"
            self.write(unit, f"[Service]\nExecStart=microk8s {name}\n")

    def _install(self, name: str, files: dict[str, str], tls: list[Path]) -> None:
        self.distribution = name
        for path, text in files.items():
            self.write(path, text)
        for path in tls:
            self.run(f"install -D -m 644 {CERT} {path}.crt; install -m 600 {KEY} {path}.key")


@contextmanager
def machines(shared: Path, count: int) -> Iterator[list[Machine]]:
    """`shared` gets the services' logs. All processes end with the block."""
    addresses = [f"192.0.2.{number + 1}" for number in range(count)]
    names = ",".join(f"IP:{address}" for address in ("127.0.0.1", "::1", *addresses))
    request = "openssl req -x509 -newkey rsa:2048 -nodes"
    subject = f"-subj /O=system:masters/CN=lab -addext subjectAltName={names}"
    files = ["-keyout", shared / "lab.key", "-out", shared / "lab.crt"]
    _run([*shlex.split(f"{request} {subject}"), *files])
    first = "ip link add lab up type bridge; echo; read -r _"
    unshare = ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", "bash", "-ec", first]
    pipe = subprocess.PIPE
    with subprocess.Popen(unshare, stdin=pipe, stdout=pipe, env=ENVIRONMENT) as holder:
        assert holder.stdout.readline(), "cannot create the namespaces"
        [init] = psutil.Process(holder.pid).children()
        lab = ["nsenter", f"--target={init.pid}", "--net", "--pid", "--mount"]
        own, made = ["--mount", "--net", "--uts"], []
        for number, address in enumerate(addresses, 1):
            boot = [Path(__file__).with_name("boot.sh"), str(number), shared, REPOSITORY]
            _run([*lab, "unshare", *own, "bash", *boot, KVSHIM.parents[1], sys.executable])
            target = f"--target={int((shared / address).read_text())}"
            made.append(Machine(address, [*lab, "nsenter", target, *own]))
            made[-1].run("install -m 644 /run/lab/shared/lab.{crt,key} /etc")
        yield made


def _run(command: Sequence[str | Path], stdin: str = "", code: int = 0) -> str:
    done = subprocess.run(
        command,
        input=stdin,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env=ENVIRONMENT,
        umask=0o022,
        timeout=COMMAND_SECONDS_MAX,
        check=False,
    )
    assert done.returncode == code, f"{command[-1]}\nexited with {done.returncode}:\n{done.stdout}"
    return without_progress(done.stdout)
