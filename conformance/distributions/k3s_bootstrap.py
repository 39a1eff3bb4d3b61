"""What the stand-in for K3s does before it opens its port, by the rules of K3s's pkg/cluster.

K3s keeps its CAs and passwords in its store, under the hash of its token, and compares them with
its files at each start. Here those files hold random text, after the lab's certificate, and the
stored copy is not encrypted.
"""

import base64
import hashlib
import json
import os
import secrets
import shutil
import subprocess
import sys
import time
from argparse import Namespace
from collections.abc import Sequence
from pathlib import Path

K3S = Path("/var/lib/rancher/k3s/server")
TOKEN = K3S / "token"
OTHER_TOKEN = "bootstrap data already found and encrypted with different token"
NEWER_FILES = "newer than datastore and could cause a cluster outage"
NO_STORE = "failed to bootstrap cluster data"
CERT, KEY = "/etc/lab.crt", "/etc/lab.key"

PREFIX = "/bootstrap/"
CA, PASSWORDS = "tls/server-ca.crt", "cred/passwd"
FILES = (CA, "tls/server-ca.key", "tls/client-ca.crt", "tls/client-ca.key", "cred/ipsec.psk")
SKEW_SECONDS = 3
ETCDCTL_FLAGS = {"servers": "endpoints", "cafile": "cacert", "certfile": "cert", "keyfile": "key"}

Files = dict[str, tuple[str, float]]
"""By path below `K3S`, the text and the time of the last change."""


class Store:
    """The store of an API server with these flags. K3s waits only for one that it runs itself."""

    def __init__(self, flags: Sequence[str], *, is_external: bool) -> None:
        self._is_external = is_external
        given = dict(flag.removeprefix("--etcd-").split("=", 1) for flag in flags)
        if "cafile" in given:  # K3s does not see a later change of this file
            Path("/run/k3s").mkdir(exist_ok=True)
            given["cafile"] = shutil.copy(given["cafile"], "/run/k3s/datastore-ca.crt")
        self._flags = [f"--{ETCDCTL_FLAGS[name]}={value}" for name, value in given.items()]

    def load_or_save(self, password: str) -> Files:
        """The cluster's files. An empty store first gets those of this server."""
        key = _key_of(password)
        while not (lines := self.listed()):
            self._call("txn", stdin=f'mod("{key}") = "0"\n\n{_put(password)}\n\n\n')
        if key not in lines:
            sys.exit(OTHER_TOKEN)
        return json.loads(base64.b64decode(lines[lines.index(key) + 1]))

    def listed(self) -> list[str]:
        return self._call("get", "--prefix", PREFIX).split()

    def replace(self, old: str, new: str) -> None:
        """With the same token, K3s only saves its files again."""
        delete = "" if old == new else f"del {_key_of(old)}\n"
        self._call("txn", stdin=f"\n{delete}{_put(new)}\n\n\n")

    def _call(self, *words: str, stdin: str = "") -> str:
        command = ["etcdctl", *self._flags, *words]
        while True:
            done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
            if done.returncode == 0:
                return done.stdout
            if self._is_external:
                sys.exit(f"{NO_STORE}: {done.stderr.splitlines()[-1]}")
            print("Waiting for the datastore:", *done.stderr.splitlines()[-1:], flush=True)
            time.sleep(0.5)


def bootstrap(given: Namespace, store: Store, kubeconfig: str) -> None:
    """Without a token, it writes new files before it compares them with the store's. They stay."""
    token = Path(given.token_file).read_text() if given.token_file else given.token
    token = token or (TOKEN.read_text() if TOKEN.exists() else "")
    if password := token.strip().rpartition(":")[2]:
        _reconcile(store.load_or_save(password))
    else:
        store.listed()
        password = password_on_disk() or secrets.token_hex(16)
        _update(_own_files(password))
    _write_token(password)
    if not (link := K3S / "node-token").is_symlink():
        link.symlink_to(TOKEN)
    _write(K3S / "cred/admin.kubeconfig", kubeconfig)
    store.load_or_save(password)
    _write(Path("/etc/rancher/k3s/k3s.yaml"), kubeconfig)


def rotate_token(store: Store, token: str) -> None:
    """Other servers keep the old one, in their files and in their settings."""
    old, new = password_on_disk(), token.rpartition(":")[2]
    _update(_own_files(new))
    _write_token(new)
    store.replace(old, new)


def password_on_disk() -> str:
    return (K3S / PASSWORDS).read_text().partition(",")[0] if (K3S / PASSWORDS).exists() else ""


def _write_token(password: str) -> None:
    digest = hashlib.sha256((K3S / CA).read_bytes()).hexdigest()
    _write(TOKEN, f"K10{digest}::server:{password}\n")


def _key_of(password: str) -> str:
    return PREFIX + hashlib.sha256(password.encode()).hexdigest()[:12]


def _put(password: str) -> str:
    value = base64.b64encode(json.dumps(_own_files(password)).encode()).decode()
    return f"put {_key_of(password)} {value}"


def _own_files(password: str) -> Files:
    """Those on the disk, and new ones for the missing."""
    files = {name: (Path(CERT).read_text() + secrets.token_hex(32), time.time()) for name in FILES}
    for name in FILES:
        if (path := K3S / name).exists():
            files[name] = (path.read_text(), path.stat().st_mtime)
    return files | {PASSWORDS: (f"{password},server,server,k3s:server\n", time.time())}


def _reconcile(stored: Files) -> None:
    """The store wins, unless a file differs and is newer. Without both folders, it always wins."""
    newer = [
        str(path)
        for name, (text, changed) in stored.items()
        if (path := K3S / name).exists()
        and path.read_text() != text
        and path.stat().st_mtime >= changed + SKEW_SECONDS
    ]
    if newer and all(any(K3S.glob(f"{folder}/*")) for folder in ("tls", "cred")):
        sys.exit(f"{', '.join(newer)} {NEWER_FILES}. Remove the file(s) from disk and restart.")
    _update(stored)


def _update(files: Files) -> None:
    for name, (text, changed) in files.items():
        _write(K3S / name, text)
        os.utime(K3S / name, (changed, changed))


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(
        mode=0o700 if path.is_relative_to(K3S) else 0o755, parents=True, exist_ok=True
    )
    if not path.exists() or path.read_text() != text:
        path.touch(mode=0o600)
        path.write_text(text)
