"""What the stories on a real K3s do with it, and how they check it."""

import json
import re
import time
from collections.abc import Sequence
from dataclasses import dataclass

from conformance.distributions.k3s_bootstrap import K3S, TOKEN
from conformance.real_cluster import production
from conformance.real_cluster.images import LOCAL_PAUSE
from conformance.real_cluster.lab import API_SERVERS, Lab
from conformance.real_cluster.node import Node
from conformance.real_cluster.production_steps import run
from tests.support.messages import without_progress

INSTALLER = "curl -sfL https://get.k3s.io |"
KUBECONFIG = "/etc/rancher/k3s/k3s.yaml"
CONFIG = "/etc/rancher/k3s/config.yaml"
ENCRYPT = f"echo 'secrets-encryption: true' | sudo install -D -m 644 /dev/stdin {CONFIG}"
NEW_AUTHORITIES = f"""
mkdir -p /root/new-ca/tls && cd /root/new-ca/tls
for name in server-ca client-ca; do
    openssl ecparam -name prime256v1 -genkey -noout -out $name.key
    openssl req -new -x509 -days 365 -subj /CN=$name-$(date +%s) -key $name.key \\
        -CA {K3S}/tls/$name.crt -CAkey {K3S}/tls/$name.key | cat - {K3S}/tls/$name.crt > $name.crt
done
"""
"""Each is signed by the present one, as `certificate rotate-ca` demands."""


@dataclass
class RootShell:
    """A node as the machine on which a `PrintedPlan` pastes its steps."""

    lab: Lab
    node: Node

    def run(self, script: str, stdin: str = "") -> str:
        output = self.node.run(f"exec 2>&1; set +o pipefail\n{script}", 600, stdin)
        output = without_progress(output)
        typed = script.removeprefix("set +e\n").strip()
        self.lab.notes.setdefault("transcript", []).append(f"{self.node.name}# {typed}\n{output}")
        return output


def servers(lab: Lab) -> list[Node]:
    return [node for node in lab.nodes if node.path(str(TOKEN)).exists()]


def agents(lab: Lab) -> list[Node]:
    return [x for x in lab.nodes if x.path("/etc/systemd/system/k3s-agent.service").exists()]


def password(node: Node) -> str:
    """The part of the token that does not change with the CA."""
    return node.read(str(TOKEN)).strip().rpartition(":")[2]


def logins(node: Node, token: str) -> list[str]:
    """The HTTP codes that a new server and a new agent get with this token."""
    ask = "curl -sk -o /dev/null -w '%{http_code}' https://127.0.0.1:6443/v1-k3s"
    pages = {"server": "encrypt/status", "node": "config"}
    return [node.wait(f"{ask}/{page} --user {user}:{token}") for user, page in pages.items()]


def install_as_printed(lab: Lab, node: Node, output: str) -> None:
    """The line must need nothing from the operator."""
    (line,) = re.findall(rf"(?m)^ *({re.escape(INSTALLER)} .*)$", output)
    assert not re.search("TOKEN|=VERSION", line), output
    run(lab, node, line)


def start_ledger(lab: Lab) -> None:
    lab.start_ledger(lab[1].read(KUBECONFIG), servers=API_SERVERS[:3]).wait_for_write()


def start_pod(lab: Lab, node: Node) -> None:
    where = json.dumps({"spec": {"nodeName": node.name}})
    lab[1].wait(f"k3s kubectl run pod --image={LOCAL_PAUSE} --overrides='{where}'")
    lab[1].run("k3s kubectl wait --for=condition=Ready --timeout=180s pod/pod")
    lab.notes["pod"] = [node.number, node.run("pgrep --exact pause")]


def check_pod_never_stopped(lab: Lab) -> None:
    number, process = lab.notes["pod"]
    assert lab[number].run("pgrep --exact pause") == process


def check(lab: Lab) -> None:
    """Kubelets, controllers and every API server work, and every server can read each Secret."""
    first, since = servers(lab)[0], time.strftime("%FT%T", time.gmtime())
    for node in lab.nodes:  # a Node's condition may be from before a restore
        renewed = (
            f"k3s kubectl -n kube-node-lease get lease {node.name} -o jsonpath={{..renewTime}}"
        )
        first.wait(f"[[ $({renewed}) > {since} ]]")
    first.wait("k3s kubectl wait --for=condition=Ready --timeout=5s nodes --all")
    production.check_objects(lab, servers(lab))
    secrets = lab.notes.setdefault("secrets", [])
    for node in servers(lab):
        secrets.append(f"secret-{len(lab.notes['objects'])}-{node.name}")
        node.run(f"k3s kubectl create secret generic {secrets[-1]} --from-literal=a=b")
    for node in servers(lab):
        node.run(f"k3s kubectl get secrets {' '.join(secrets)}")
    first.run(f"k3s kubectl create namespace {secrets[-1]}")
    first.wait(f"k3s kubectl -n {secrets[-1]} get serviceaccount default")


def check_members(lab: Lab) -> None:
    for node in servers(lab):
        status = node.wait("kvshim status --check", 90)
        assert status.startswith("OK")
        assert "Traceback" not in node.run("journalctl -u kvshim -u k3s")


def restart(lab: Lab, nodes: Sequence[Node]) -> None:
    for node in nodes:
        run(lab, node, f"sudo systemctl restart {'k3s-agent' if node in agents(lab) else 'k3s'}")


def rotate_token(lab: Lab) -> None:
    """The other servers need only a restart, at which they get the sealed token."""
    first, *others = servers(lab)
    new = f"made-up-token-{time.time():.0f}"
    run(lab, first, f"sudo k3s token rotate --new-token {new}")
    restart(lab, others)
    assert {password(node) for node in servers(lab)} == {new}


def rotate_keys(lab: Lab) -> None:
    first = servers(lab)[0]
    run(lab, first, "sudo k3s secrets-encrypt rotate-keys")
    first.wait("k3s secrets-encrypt status | grep reencrypt_finished")
    restart(lab, servers(lab))


def rotate_authorities(lab: Lab) -> None:
    first = servers(lab)[0]
    first.run(NEW_AUTHORITIES)
    run(lab, first, "sudo k3s certificate rotate-ca --path=/root/new-ca")
    restart(lab, [*servers(lab), *agents(lab)])
    for node in servers(lab):
        assert node.read(f"{K3S}/tls/server-ca.crt") == first.read("new-ca/tls/server-ca.crt")
