"""A hosted control plane: an API server in a pod, on front ends or on the Helm chart."""

import base64
import json
import re
import secrets
import shutil

import yaml

from conformance.real_cluster.blocks import block
from conformance.real_cluster.images import VERSIONS
from conformance.real_cluster.lab import Lab
from conformance.real_cluster.ledger import Ledger, Record
from conformance.real_cluster.network import OUTSIDE
from conformance.real_cluster.node import CommandFailed, Node
from tests.support.datastore import REPOSITORY
from tests.support.postgres import Postgres

MANIFESTS = REPOSITORY / "deploy" / "kubernetes"
KUBECTL = "kubectl -n tenant"
NODE_PORT = 30443
WRITERS = 5
WRITE_SECONDS_MAX = 60
"""As Kubernetes' own clients: a writer that hangs up earlier makes the etcd request fail."""

SELF_SIGNED = (
    "openssl req -x509 -newkey rsa:2048 -noenc -subj /CN={name} -keyout {name}.key -out {name}.crt"
    " -addext subjectAltName=IP:{address}"
)

API_SERVER = """
apiVersion: v1
kind: Pod
metadata: {name: api-server, labels: {app: api-server}}
spec:
  nodeName: node-1
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: api-server
      command:
        - kube-apiserver
        - --tls-cert-file=/etc/hosted/hosted.crt
        - --tls-private-key-file=/etc/hosted/hosted.key
        - --token-auth-file=/etc/hosted/tokens.csv
        - --service-account-issuer=https://hosted
        - --service-account-key-file=/etc/hosted/hosted.key
        - --service-account-signing-key-file=/etc/hosted/hosted.key
        - --service-cluster-ip-range=10.97.0.0/24
        - --authorization-mode=RBAC
      # As under kubeadm. Without it, a busy node leaves no time for its TLS handshakes.
      resources: {requests: {cpu: 250m}}
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts:
        - {name: hosted, mountPath: /etc/hosted}
        - {name: client, mountPath: /etc/kvshim/client}
  volumes:
    - {name: hosted, secret: {secretName: hosted}}
    - {name: client, secret: {secretName: kvshim-client}}
"""


def start_database(lab: Lab) -> Postgres:
    """On the bridge. It takes connections only with TLS and a password."""
    node = lab[1]
    node.run(SELF_SIGNED.format(name="database-ca", address=OUTSIDE))
    with lab.network.entered():
        server = Postgres.from_template()
        lab.cleanup.callback(server.destroy)
        server.stop()
        owner = server.data.stat()
        for kind in ("crt", "key"):
            copy = shutil.copy(node.path(f"database-ca.{kind}"), server.data / f"server.{kind}")
            shutil.chown(copy, owner.st_uid, owner.st_gid)
        rules = "local all all trust\nhostssl kvshim kvshim all scram-sha-256\n"
        (server.data / "pg_hba.conf").write_text(rules)
        server.configure(ssl="on")
        server.start(OUTSIDE)
    server.sql("create role kvshim login", "create database kvshim owner kvshim")
    set_password(node, server)
    return server


def set_password(node: Node, server: Postgres) -> str:
    """Give the role a new password, and write the file `url`."""
    password = secrets.token_hex(12)
    server.sql(f"alter role kvshim password '{password}'")
    values = {"PASSWORD": password, "db.example.com": f"{OUTSIDE}:{server.port}"}
    node.write("url", block("front-ends-url", values))
    return password


def prepare(node: Node) -> None:
    """The steps before the first start, in a namespace that admits only restricted pods."""
    shutil.copytree(MANIFESTS, node.path("kubernetes"), dirs_exist_ok=True)
    node.follow("front-ends-ca")
    node.run("kubectl label namespace tenant pod-security.kubernetes.io/enforce=restricted")
    node.follow("front-ends-database")
    node.follow("front-ends-certificates")


def service_address(node: Node) -> str:
    return node.run(f"{KUBECTL} get service kvshim -o jsonpath={{.spec.clusterIP}}")


def api_server_pod(etcd_flags: list[str], client_secret: str = "kvshim-client") -> dict:
    pod = yaml.safe_load(API_SERVER.replace("kvshim-client", client_secret))
    image = f"registry.k8s.io/kube-apiserver:{VERSIONS[0]}"
    pod["spec"]["containers"][0] |= {"image": image, "args": etcd_flags}
    return pod


def apply(node: Node, manifest: dict) -> None:
    node.run(f"{KUBECTL} apply -f -", input=yaml.safe_dump(manifest))


def start_api_server(lab: Lab, pod: dict, writers: int = WRITERS) -> None:
    """Start it and its ledger."""
    node, token = lab[1], secrets.token_hex(16)
    node.run(SELF_SIGNED.format(name="hosted", address=node.address))
    node.write("tokens.csv", f"{token},admin,admin,system:masters\n")
    files = "--from-file=hosted.crt,hosted.key,tokens.csv"
    node.run(f"{KUBECTL} create secret generic hosted {files}")
    apply(node, pod)
    node.run(f"{KUBECTL} create service nodeport api-server --tcp=6443 --node-port={NODE_PORT}")
    lab.notes["token"] = token
    node.wait(_get(lab, "/readyz"), 300)
    authority = base64.b64encode(node.read("hosted.crt").encode()).decode()
    kubeconfig = {
        "clusters": [{"cluster": {"certificate-authority-data": authority}}],
        "users": [{"user": {"token": token}}],
    }
    servers = [f"{node.address}:{NODE_PORT}"] * writers
    record = Record(json.dumps(kubeconfig), servers, WRITE_SECONDS_MAX)
    lab.ledgers["hosted"] = Ledger(record, lab.network)


def etcd_requests(lab: Lab) -> tuple[int, int]:
    """How many requests the hosted API server has sent to its etcd, and how many have failed."""
    page = lab[1].wait(f"{_get(lab, '/metrics')} | grep ^etcd_request")
    sent, failed = (
        sum(int(float(count)) for count in re.findall(rf"^{name}{{.*}} (\S+)$", page, re.MULTILINE))
        for name in ("etcd_requests_total", "etcd_request_errors_total")
    )
    return sent, failed


def pods(node: Node) -> list[dict]:
    """kvshim's pods, also those that are starting or stopping."""
    listed = node.run(f"{KUBECTL} get pods -l app.kubernetes.io/name=kvshim -o json")
    return json.loads(listed)["items"]


def is_ready(pod: dict) -> bool:
    conditions = pod["status"].get("conditions", ())
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def restarts(pod: dict) -> int:
    return sum(each["restartCount"] for each in pod["status"].get("containerStatuses", ()))


def evict(node: Node, pod: str) -> bool:
    """Returns whether the disruption budget allowed it."""
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    path = f"/api/v1/namespaces/tenant/pods/{pod}/eviction"
    try:
        node.run(f"kubectl create --raw {path} -f -", input=json.dumps(body))
    except CommandFailed as error:
        if "disruption budget" not in error.output:
            raise
        return False
    return True


def status(node: Node, target: str = "service/kvshim") -> dict:
    return json.loads(node.wait(f"{KUBECTL} exec {target} -- kvshim status -o json"))


def _get(lab: Lab, path: str) -> str:
    header = f"-H 'Authorization: Bearer {lab.notes['token']}'"
    return f"curl -fsS -m 30 --cacert hosted.crt {header} https://10.0.0.1:{NODE_PORT}{path}"
