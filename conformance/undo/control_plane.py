"""A control plane on one kvshim node with backups, and a shell to operate it.

The API server encrypts Secrets. The Kubernetes node is simulated. Blocking code for tests.
"""

import base64
import json
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from conformance.kubernetes import controllers
from conformance.kubernetes.apiserver import ApiServer
from conformance.kubernetes.client import ApiClient, ApiError
from conformance.real_cluster import addons
from tests.support.datastore import Datastore, Kind
from tests.support.process import inherited_environment
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until

SECONDS_MAX = 180.0
DESTRUCTIVE = re.compile(r"\bdelete\b.* (-f|pvc?|ns|crd|(persistentvol|namespace|customres)\w*)\b")
MANAGER_FLAGS = (
    *controllers.WITHOUT_HEARTBEATS,
    "--kube-api-qps=200",
    "--pvclaimbinder-sync-period=1s",  # a claim may wait this long for its volume
)


@dataclass(frozen=True, slots=True)
class Terminal:
    """Runs command lines in a shell, as the operator would type them."""

    directory: Path
    environment: dict[str, str]
    api: ApiClient

    def run(self, line: str, code: int = 0) -> str:
        self.api.close()  # the API server drops a connection that slow commands leave idle
        done = subprocess.run(
            ["sh", "-c", line],
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=SECONDS_MAX,
            check=False,
        )
        assert done.returncode == code, f"`{line}` exited with {done.returncode}:\n{done.stdout}"
        return done.stdout

    def show(self, line: str, code: int = 0) -> str:
        print(f"\n$ {line}", flush=True)
        output = self.run(line, code)
        print(output, end="", flush=True)
        return output

    def plan(self, arguments: str, code: int = 0) -> str:
        return self.show(f"kvshim undo {arguments} --encryption-config encryption.json", code)

    def undo(self, arguments: str, code: int = 0) -> str:
        """Run `kvshim undo`, and then the commands that it prints. Returns the plan."""
        plan = self.plan(arguments, code)
        for line in commands(plan):
            self.show(line)
        return plan


@dataclass(frozen=True, slots=True)
class ControlPlane:
    """The terminal's directory has the backups in `backups`, and the key in `encryption.json`."""

    datastore: Datastore
    apiserver: ApiServer
    api: ApiClient
    terminal: Terminal

    def revision(self) -> int:
        return int(self.api.get("/api/v1/namespaces", limit=1)["metadata"]["resourceVersion"])

    def time(self) -> str:
        """A time after every change so far, and before the next. kvshim notes one a second."""
        first = self.revision()

        def look() -> str | None:
            now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
            marker = {"metadata": {"generateName": "marker-"}}
            later = self.api.create("/api/v1/namespaces/default/configmaps", marker)["metadata"]
            output = self.terminal.run(f"kvshim show ns/default --at {now}")
            found = int(re.findall(r"revision (\d+)", output, re.IGNORECASE)[0])
            return now if first <= found < int(later["resourceVersion"]) else None

        return wait_until(look, SECONDS_MAX, every=1)

    def copy_backups(self, target: Path) -> None:
        """The node is paused meanwhile, since it renames and merges files."""
        self.datastore.send_signal(signal.SIGSTOP)
        try:
            shutil.copytree(self.terminal.directory / "backups", target)
        finally:
            self.datastore.send_signal(signal.SIGCONT)

    def wait_served(self, path: str) -> None:
        wait_until(lambda: self.api.get(path), SECONDS_MAX, ignoring=ApiError, every=0.2)


def commands(plan: str) -> list[str]:
    lines = re.findall(r"^  ((?:kubectl|sed) .*)", plan, re.MULTILINE)
    assert lines, f"the plan has no commands:\n{plan}"
    assert not any(map(DESTRUCTIVE.search, lines)), f"the plan may destroy data:\n{plan}"
    return lines


def programs() -> list[Path]:
    """The folders with Kubernetes and Helm from conda-forge, which the first call installs."""
    return [controllers.programs(), addons.helm().parent]


@contextmanager
def control_plane(directory: Path, apiserver_flags: Sequence[str] = ()) -> Iterator[ControlPlane]:
    kubernetes, helm = programs()
    encryption, backups = directory / "encryption.json", directory / "backups"
    _write_encryption_config(encryption)
    backups.mkdir()
    datastore = Datastore(Kind.KVSHIM, directory / "kvshim", [f"--backup-to={backups}"])
    flags = [f"--encryption-provider-config={encryption}", *apiserver_flags]
    apiserver = ApiServer(datastore, directory, flags, program=kubernetes / "kube-apiserver")
    # HELM_KUBEAPISERVER and the like would take precedence over the kubeconfig.
    environment = {
        name: value
        for name, value in inherited_environment().items()
        if not name.startswith(("HELM_", "KUBE", "XDG_"))
    }
    environment |= {
        "PATH": os.pathsep.join(map(str, [kubernetes, helm, KVSHIM.parent, *os.get_exec_path()])),
        "HOME": str(directory),
        "ETCD_DATA_DIR": str(datastore.data_dir),
        "KUBECONFIG": str(apiserver.kubeconfig),
    }
    with datastore, ExitStack() as stack:
        stack.callback(apiserver.kill)
        apiserver.start(SECONDS_MAX)
        stack.enter_context(controllers.controllers(apiserver, MANAGER_FLAGS))
        stack.enter_context(controllers.simulated_node(apiserver))
        api = stack.enter_context(apiserver.client())
        yield ControlPlane(datastore, apiserver, api, Terminal(directory, environment, api))


def _write_encryption_config(path: Path) -> None:
    key = {"name": "key1", "secret": base64.b64encode(bytes(range(32))).decode()}
    resources = [{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": [key]}}]}]
    head = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
    path.touch(0o600)
    path.write_text(json.dumps(head | {"resources": resources}))


if __name__ == "__main__":  # `make programs`: the download takes longer than a test may
    programs()
