"""A made-up machine below a folder, in each state that `kvshim setup` can find."""

import json
import time
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from kvshim.config.model import Config
from kvshim.machine.facts import service_settings, service_state
from kvshim.machine.facts.state import STATE_FLAG, Host, HostState
from kvshim.machine.kubernetes import distributions
from kvshim.pki.files import Pki
from kvshim.store.backend.member_file import Began, MemberNote, write_member
from tests.inspection.kubernetes.stored import as_protobuf
from tests.support.distributions import k3s_files

SERVER = "var/lib/rancher/k3s/server"
CONFIG = "etc/rancher/k3s/config.yaml"
DROP_IN = {f"{CONFIG}.d/zz-kvshim.yaml": "datastore-endpoint: https://127.0.0.1:2379\n"}
HAS_RUN = {**k3s_files(), f"{SERVER}/cred/admin.kubeconfig": ""}
ON_SQLITE = {**HAS_RUN, f"{SERVER}/db/state.db": ""}
CLUSTER, MEMBER = 0xC1, 0xA1


def k3s_node(name: str, *flags: str, version: str = "v1.37.4+k3s1", ready: str = "True") -> bytes:
    """A K3s server's Node, as it is stored."""
    words = ["server", *(part for flag in flags for part in flag.split("=", 1))]
    metadata = {
        "name": name,
        "generation": 300,
        "labels": {"node-role.kubernetes.io/control-plane": "true"},
        "annotations": {"k3s.io/node-args": json.dumps(words)},
    }
    conditions = [{"type": "DiskPressure", "status": "False"}, {"type": "Ready", "status": ready}]
    status = {"conditions": conditions, "nodeInfo": {"kubeletVersion": version}}
    return as_protobuf({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status})


@dataclass
class MadeUpHost:
    root: Path
    kind: str = "k3s"
    saved: dict[str, str] = field(default_factory=dict)

    @classmethod
    def below(cls, root: Path, patch: pytest.MonkeyPatch) -> MadeUpHost:
        made = cls(root)
        patch.setattr(distributions, "ROOT", root)
        patch.setattr(service_state, "is_enabled", lambda: False)
        patch.setattr(service_settings, "saved_settings", lambda: made.saved)
        return made

    @property
    def data_dir(self) -> Path:
        return self.root / "var/lib/kvshim"

    @property
    def config(self) -> Config:
        return service_settings.config_of(
            [f"--data-dir={self.data_dir}", f"--setup-for={self.kind}"]
        )

    def read(self) -> Host:
        return Host.read(self.config, self.saved)

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text.replace("=-/", f"=-{self.root}/"))

    def add_data(self, began: Began = Began.FOUNDED) -> None:
        self.write({"var/lib/kvshim/raft.db": ""})
        write_member(self.data_dir, MemberNote(CLUSTER, MEMBER, began=began))
        Pki.of(self.data_dir).found(CLUSTER, MEMBER, [], time.time())

    def enter(self, state: HostState, began: Began = Began.FOUNDED) -> None:
        if state in (HostState.UNSERVED, HostState.NODE, HostState.BYPASSED):
            self.add_data(began)
        if state in (HostState.DATA_LOST, HostState.NODE, HostState.BYPASSED):
            self.saved[STATE_FLAG] = "existing"
        if state is HostState.NODE:
            self.write({**HAS_RUN, **DROP_IN})
        if state in (HostState.OTHER_STORE, HostState.BYPASSED):
            self.write(ON_SQLITE)
