"""A model of how K3s treats its token and its files, on a real node and without systemd.

conformance/real_cluster/test_real_k3s.py has the real one.
"""

import json
import subprocess
from contextlib import closing, contextmanager, nullcontext, suppress

from kvshim.backup.layout.encryption import new_backup_key
from kvshim.base.errors import KvshimError
from kvshim.config.model import SetupFor
from kvshim.machine.facts import service_state, unfinished, unit_state
from kvshim.machine.kubernetes import distributions
from kvshim.machine.kubernetes.k3s.bootstrap import hash_of, password_in
from kvshim.machine.kubernetes.k3s.settings import K3sSettings
from kvshim.machine.kubernetes.k3s.store import K3sStore
from kvshim.machine.restore import restore_tokens
from kvshim.machine.services import k3s_hooks, node_units
from kvshim.machine.services.guard import ProcedureGuard
from kvshim.machine.setup.k3s_token import prepare_k3s
from tests.machine.facts.made_up import CONFIG, SERVER, MadeUpHost
from tests.support.datastore import Datastore, Kind
from tests.support.distributions import K3S_UNIT
from tests.support.grpc_client import EtcdClient

FILES = ("tls/server-ca.crt", "cred/passwd", "cred/encryption-config.json")


class Operator:
    """A `Dialog`."""

    def __init__(self):
        self.said, self.answers, self.questions = "", [], []

    @property
    def can_ask(self):
        return bool(self.answers)

    def say(self, *lines, kind=None):
        self.said += "".join(f"{line}\n" for line in lines)

    def ask(self, prompt, *, is_secret=False):
        assert is_secret
        self.questions.append(prompt)
        return self.answers.pop(0)

    def bars(self):
        return nullcontext()


class Server:
    """A machine. `Cluster.enter` chooses the one that kvshim runs on."""

    def __init__(self, cluster, name):
        self.cluster, self.root, self.operator = cluster, cluster.folder / name, Operator()
        self.dir, self.key_file = self.root / SERVER, self.root / "key"
        self.accepted, self.failure = "", ""
        """The password of a running K3s, and why it did not start."""
        self.write(
            {
                K3S_UNIT: f"[Service]\nEnvironmentFile=-/{K3S_UNIT}.env\nExecStart=k3s server\n",
                f"{CONFIG}.d/zz-kvshim.yaml": f"datastore-endpoint: http://{cluster.address}\n",
                **({"key": cluster.key} if cluster.key else {}),
            }
        )

    def write(self, files):
        MadeUpHost(self.root).write(files)

    def key_files(self):
        return [self.key_file] * self.key_file.exists()

    @property
    def history(self):
        return list(map(password_in, (self.root / "etc/kvshim/k3s-tokens").read_text().split()))

    @property
    def kept(self):
        return sorted(self.dir.glob("before-restore-*"))

    def start(self):
        """With its hooks. True if K3s runs."""
        self.cluster.enter(self)
        self._start()
        if self.accepted:
            k3s_hooks.keep_token(self.operator)
        return bool(self.accepted)

    def rotate(self, new):
        self.cluster.enter(self)
        self.answer_rotation(None, self.accepted, new)
        k3s_hooks.keep_token(self.operator)

    def change(self, name, text):
        """As a rotation of the CA, or of the key for Secrets."""
        self.write({f"{SERVER}/{name}": text})
        self._save(self.accepted)

    def set_up(self):
        self.cluster.enter(self)
        guard = ProcedureGuard(self.operator)
        left = prepare_k3s(guard, SetupFor.K3S, is_serving=True)
        for step in guard.afterwards:
            step(self.operator)
        return left

    def stop_for_restore(self):
        self.accepted, digest = "", self.cluster.bootstrap().digest
        if not (marker := self.root / "restore.unfinished").exists():
            marker.write_text(digest)

    def answer_rotation(self, _k3s, old, new):
        if password_in(old) != self.accepted:
            raise KvshimError("HTTP 401")
        self._write_token(password_in(new))
        self._save(password_in(new))

    def systemctl(self, verb, *_arguments):
        if verb == "stop":
            self.accepted = ""
        elif verb == "restart" or (verb == "enable" and not self.accepted):
            self._start()
        state = f"ActiveState={'active' if self.accepted else 'failed'}"
        return subprocess.CompletedProcess([], 0, state, "")

    def _start(self):
        self.accepted = ""
        with suppress(KvshimError):
            k3s_hooks.before_start(self.operator)
        k3s = K3sSettings(self.root)
        file = self.root / (k3s.text("token-file") or self.dir / "token")
        in_file = file.read_text().strip() if file.exists() else ""
        given = in_file if k3s.text("token-file") else k3s.text("token") or in_file
        password, stored = password_in(given) or "first", self.cluster.values(b"/bootstrap/")
        if stored and f"/bootstrap/{hash_of(password)}".encode() not in stored:
            self.failure = "encrypted with different token"
            return
        files = json.loads(*stored.values()) if stored else {FILES[0]: ["first CA", 0]}
        if (self.dir / "tls").exists() and (self.dir / "cred").exists():
            for name, (text, changed) in files.items():
                path = self.dir / name
                if path.exists() and path.read_text() != text and path.stat().st_mtime_ns > changed:
                    self.failure = "newer than datastore"
                    return
        self.write({f"{SERVER}/{name}": text for name, (text, _) in files.items()})
        self.write({f"{SERVER}/cred/admin.kubeconfig": "", f"{SERVER}/node-token": ""})
        if k3s.text("secrets-encryption") and not (self.dir / FILES[2]).exists():
            self.write({f"{SERVER}/{FILES[2]}": new_backup_key()})
        self._write_token(password)
        if not stored:
            self._save(password)
        self.accepted = password

    def _write_token(self, password):
        token = f"K10{'0' * 64}::server:{password}\n"
        self.write({f"{SERVER}/token": token, f"{SERVER}/{FILES[1]}": password})

    def _save(self, password):
        paths = {name: self.dir / name for name in FILES if (self.dir / name).exists()}
        files = {name: [path.read_text(), 1 << 62] for name, path in paths.items()}
        self.cluster.client.delete(b"/bootstrap/", b"/bootstrap0")
        key = f"/bootstrap/{hash_of(password)}".encode()
        self.cluster.client.put(key, json.dumps(files).encode())


class Cluster:
    def __init__(self, folder, client, address, patch):
        self.folder, self.client, self.address, self._patch = folder, client, address, patch
        self.key = new_backup_key()
        client.delete(b"\0", b"\0")
        patch.setattr(k3s_hooks, "watch_token", lambda _tokens: None)
        patch.setattr(k3s_hooks, "MATCH_SECONDS_MAX", 0)
        patch.setattr(node_units, "journal", lambda *_, **__: [])
        patch.delenv("K3S_TOKEN", raising=False)

    def server(self, name):
        self.enter(server := Server(self, name))
        return server

    def enter(self, server):
        patch = self._patch
        patch.setattr(distributions, "ROOT", server.root)
        patch.setattr(unfinished, "RESTORE", server.root / "restore.unfinished")
        patch.setattr(k3s_hooks, "request_rotation", server.answer_rotation)
        for module in (k3s_hooks, restore_tokens):
            patch.setattr(module, "service_key_files", server.key_files)
        for module in (node_units, unit_state, service_state):
            patch.setattr(module, "systemctl", server.systemctl)

    def values(self, prefix):
        return {pair.key: pair.value for pair in self.client.list_prefix(prefix).kvs}

    def bootstrap(self):
        with K3sStore.of(K3sSettings(distributions.ROOT)) as store:
            return store.bootstrap()

    def backup(self):
        return self.bootstrap(), self.values(b"/")

    def restore(self, server, backup, present=None):
        """Up to the swap."""
        self.enter(server)
        tokens = restore_tokens.RestoreTokens(present or self.bootstrap(), server.key_files())
        tokens.require(server.operator, backup[0])
        server.stop_for_restore()
        tokens.save(ProcedureGuard(server.operator), backup[0])
        self.client.delete(b"\0", b"\0")
        for key, value in backup[1].items():
            if key.startswith(b"/bootstrap/"):  # its files are older than any on a disk
                value = value.replace(b"%d" % (1 << 62), b"0")  # noqa: PLW2901
            self.client.put(key, value)


@contextmanager
def running_node(folder):
    with Datastore(Kind.KVSHIM, folder) as node:
        address = f"127.0.0.1:{node.client_port}"
        with closing(EtcdClient(address)) as client:
            yield client, address
