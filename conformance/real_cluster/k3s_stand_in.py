"""The program k3s on a bare machine: the stand-in of conformance/distributions, with K3s's token.

K3s encrypts its certificates with the token, and stores them under the token's hash. A server that
finds them under another hash does not start. Without a token, a server generates one.
"""

import hashlib
import os
import subprocess
import sys
from argparse import Namespace
from pathlib import Path

from conformance.distributions.stand_ins import K3S, bash, k3s, k3s_settings, run

BOOTSTRAP = "/bootstrap/"
OTHER_TOKEN = "bootstrap data already found and encrypted with different token"
KUBECONFIG = "/opt/k3s/admin.kubeconfig"
MACHINE_ID = Path("/etc/machine-id")
"""Unlike the host name, it differs between a lost machine and its replacement."""
NOTIFY_WHEN_READY = """
until k3s kubectl get --raw=/readyz && k3s kubectl get namespace default; do sleep 1; done
systemd-notify --ready
"""


def prepare_server(given: Namespace) -> None:
    bash(f"""
        install -d -m 700 {K3S} {K3S}/cred
        install -m 600 {KUBECONFIG} {K3S}/cred/admin.kubeconfig
        install -D -m 600 {KUBECONFIG} /etc/rancher/k3s/k3s.yaml
    """)
    file = K3S / "token"
    token = given.token or os.getenv("K3S_TOKEN") or (file.exists() and file.read_text().strip())
    made_up = hashlib.sha256(MACHINE_ID.read_bytes()).hexdigest()
    token = token or f"K10{made_up}::server:{made_up[:32]}"
    if (given.datastore_endpoint or "").startswith("http"):
        bootstrap(given, token)
    file.touch(mode=0o600)
    file.write_text(f"{token}\n")
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    subprocess.Popen(["bash", "-c", NOTIFY_WHEN_READY], **quiet)


def bootstrap(given: Namespace, token: str) -> None:
    flags = {
        "endpoints": given.datastore_endpoint,
        "cacert": given.datastore_cafile,
        "cert": given.datastore_certfile,
        "key": given.datastore_keyfile,
    }
    etcdctl = ["etcdctl", *(f"--{name}={value}" for name, value in flags.items() if value)]
    key = BOOTSTRAP + hashlib.sha256(token.rpartition(":")[2].encode()).hexdigest()[:12]
    found = run(*etcdctl, "get", BOOTSTRAP, "--prefix", "--keys-only").split()
    if not found:
        run(*etcdctl, "put", key, "certificates")
    elif key not in found:
        sys.exit(OTHER_TOKEN)


if __name__ == "__main__":
    if sys.argv[1] == "server":
        prepare_server(k3s_settings(sys.argv[2:]))
    k3s(*sys.argv[1:])
