"""The state of a machine, and what status says about it."""

import os
from dataclasses import replace
from unittest.mock import Mock

import pytest

from kvshim.admin.status import NOT_DIAGNOSED, Health, NodeStatus
from kvshim.admin.status_codes import StatusCode
from kvshim.base.kubernetes_folders import SEALED_TOKEN_KEY
from kvshim.machine.facts import causes, k3s_causes, service_state
from kvshim.machine.facts.state import HostState
from kvshim.machine.kubernetes.k3s.bootstrap import hash_of
from kvshim.store.backend.member_file import Began, MemberNote, write_member
from tests.inspection.support import write_store
from tests.machine.facts.made_up import (
    CONFIG,
    DROP_IN,
    HAS_RUN,
    ON_SQLITE,
    SERVER,
    MadeUpHost,
    k3s_node,
)
from tests.support.distributions import K3S_UNIT, SECRET, k0s_files, k3s_files, microk8s_files

MANIFEST = "etc/kubernetes/manifests/kube-apiserver.yaml"
ON_POSTGRES = {CONFIG: "datastore-endpoint: postgres://k3s@db/k3s\n"}


@pytest.fixture
def machine(tmp_path, monkeypatch):
    return MadeUpHost.below(tmp_path, monkeypatch)


def kubeadm(servers):
    return {MANIFEST: f"command:\n  - kube-apiserver\n  - --etcd-servers={servers}\n"}


@pytest.mark.parametrize("state", HostState)
def test_reading_names_the_state_and_changes_nothing(machine, state):
    machine.enter(state)
    before = {path: path.stat().st_mtime_ns for path in machine.root.rglob("*")}
    assert machine.read().state is state
    assert {path: path.stat().st_mtime_ns for path in machine.root.rglob("*")} == before


@pytest.mark.parametrize(
    ("kind", "files", "without_data", "with_data"),
    [
        ("k3s", k3s_files(), "FRESH", "UNSERVED"),
        ("k3s", DROP_IN, "FRESH", "UNSERVED"),
        ("k3s", {"etc/rancher/k3s/kvshim/client.crt": ""}, "DATA_LOST", "UNSERVED"),
        ("k3s", {**HAS_RUN, **DROP_IN}, "DATA_LOST", "NODE"),
        ("k3s", {**ON_SQLITE, **DROP_IN}, "DATA_LOST", "NODE"),
        (
            "k3s",
            {**HAS_RUN, **DROP_IN, f"{SERVER}/db/etcd/member/wal/0": ""},
            "OTHER_STORE",
            "BYPASSED",
        ),
        ("k3s", ON_POSTGRES, "OTHER_STORE", "BYPASSED"),
        ("k3s", {CONFIG: "datastore-endpoint: https://192.0.2.9:2379"}, "OTHER_STORE", "BYPASSED"),
        ("k0s", {}, "FRESH", "UNSERVED"),
        ("k0s", {**k0s_files(), "var/lib/k0s/etcd/member/wal": ""}, "OTHER_STORE", "BYPASSED"),
        ("microk8s", microk8s_files(), "OTHER_STORE", "BYPASSED"),
        ("kubeadm", {}, "FRESH", "UNSERVED"),
        ("kubeadm", kubeadm("https://192.0.2.9:2379,https://127.0.0.1:2379"), "DATA_LOST", "NODE"),
        ("kubeadm", kubeadm("https://192.0.2.9:2379"), "OTHER_STORE", "NODE"),
        (
            "kubeadm",
            {**kubeadm("https://127.0.0.1:2379"), "etc/kubernetes/manifests/etcd.yaml": ""},
            "OTHER_STORE",
            "BYPASSED",
        ),
    ],
)
def test_distribution_decides_the_state(machine, kind, files, without_data, with_data):
    machine.kind = kind
    machine.write(files)
    assert machine.read().state is HostState[without_data]
    machine.add_data()
    assert machine.read().state is HostState[with_data]


@pytest.mark.parametrize(
    ("state", "began", "begins"),
    [
        (HostState.FRESH, Began.FOUNDED, True),
        (HostState.UNSERVED, Began.FOUNDED, True),
        (HostState.UNSERVED, Began.RESTORED, False),
        (HostState.NODE, Began.FOUNDED, False),
    ],
)
def test_only_a_first_setup_begins_a_cluster(machine, state, began, begins):
    machine.enter(state, began)
    assert machine.read().begins_cluster is begins


@pytest.fixture
def health(machine, monkeypatch):
    """What status makes of a healthy node of `setup`, as root."""
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(causes, "is_service_data_dir", lambda _: True)
    monkeypatch.setattr(causes, "service_setting", lambda _: machine.kind)
    monkeypatch.setattr(causes, "is_node_of_setup", lambda: bool(machine.kind))
    monkeypatch.setattr(service_state, "has_systemd", lambda: True)
    monkeypatch.setattr(service_state, "unit_property", lambda _: "enabled")

    healthy = replace(NOT_DIAGNOSED, can_write=True, can_read=True, healthy=True)
    status = NodeStatus(Mock(member_id=1), (), None, health=healthy)
    return lambda: causes.with_host_causes(status, machine.data_dir).health


@pytest.fixture
def codes(health):
    """The codes of the warnings that it adds."""

    def added():
        found: Health = health()
        assert (found.healthy, found.can_write) == (not found.causes, True)
        return [cause.code for cause in found.causes]

    return added


@pytest.mark.parametrize("files", [ON_SQLITE, {**HAS_RUN, **ON_POSTGRES}])
def test_status_warns_of_a_distribution_on_its_own_store(machine, codes, files):
    machine.write(files)
    assert codes() == [StatusCode.OWN_STORE]


@pytest.mark.parametrize(
    "files",
    [
        {},
        k3s_files(),
        {**ON_SQLITE, **DROP_IN},
        {f"{SERVER}/db/state.db": ""},
        {**ON_SQLITE, CONFIG: "not: [yaml"},
        {**HAS_RUN, CONFIG: "datastore-endpoint: https://192.0.2.9:2379"},
    ],
    ids=["absent", "not run", "connected", "left over", "unreadable", "load balancer"],
)
def test_status_does_not_warn_without_proof(machine, codes, files):
    machine.write(files)
    assert codes() == []


def store(machine, **nodes):
    changes = [(f"/registry/minions/{name}".encode(), node) for name, node in nodes.items()]
    machine.data_dir.parent.mkdir(parents=True, exist_ok=True)
    write_store(machine.data_dir, changes)


def test_status_names_servers_whose_settings_differ(machine, health):
    machine.write({**HAS_RUN, **DROP_IN, CONFIG: "node-name: one\nflannel-backend: none"})
    one = k3s_node("one", "--flannel-backend=vxlan", "--cluster-dns=10.43.0.10", "--tls-san=a")
    store(machine, one=one, old=k3s_node("old", "--embedded-registry", ready="Unknown"))
    store(machine, two=k3s_node("two", "--disable=traefik", version="v1.38.0+k3s1"))
    assert health().healthy

    store(machine, three=k3s_node("three", "--secrets-encryption", ready="False"))
    (cause,) = health().causes
    assert cause.code == StatusCode.K3S_SETTINGS
    assert cause.text.endswith(": secrets-encryption is false on one and two, but true on three")


def test_status_compares_the_files_of_a_server_without_a_node(machine, codes):
    store(machine, other=k3s_node("other", "--flannel-backend=none"))
    machine.write({**k3s_files(), **DROP_IN})
    assert codes() == []
    machine.write(HAS_RUN)
    assert codes() == [StatusCode.K3S_SETTINGS]
    machine.write({CONFIG: "flannel-backend: none"})
    assert codes() == []


@pytest.mark.parametrize(
    "cure", ["secrets-encryption: true", "kube-apiserver-arg: encryption-provider-config=/a"]
)
def test_status_warns_of_a_server_that_cannot_read_the_secrets(machine, codes, cure):
    machine.write({**HAS_RUN, **DROP_IN})
    write_store(machine.data_dir, [(b"/registry/secrets/kube-system/a", b"k8s\0plain")])
    assert codes() == []
    encrypted = (b"/registry/secrets/kube-system/b", b"k8s:enc:aescbc:v1:aescbckey:sealed")
    write_store(machine.data_dir, [encrypted])
    assert codes() == [StatusCode.K3S_SETTINGS]
    machine.write({CONFIG: cure})
    assert codes() == []


def test_status_warns_of_a_token_with_which_k3s_would_not_start(machine, codes):
    machine.write({**HAS_RUN, **DROP_IN})
    write_store(machine.data_dir, [(f"/bootstrap/{hash_of(SECRET)}".encode(), b"x")])
    assert codes() == []
    rotated = (f"/bootstrap/{hash_of('new')}".encode(), b"x")
    write_store(machine.data_dir, [rotated])
    assert codes() == [StatusCode.K3S_TOKEN], "its unit has the old token"
    machine.write({K3S_UNIT: "[Service]\nExecStart=k3s server", f"{SERVER}/token": SECRET})
    assert codes() == [StatusCode.K3S_TOKEN], "it lacks the new token"
    machine.write({f"{SERVER}/token": "new"})
    assert codes() == []


def test_status_notes_a_token_that_encrypted_backups_lack(machine, health, monkeypatch):
    monkeypatch.setattr(k3s_causes, "service_setting", lambda _: "/etc/kvshim/backup.key")
    machine.write({**HAS_RUN, **DROP_IN})
    write_store(machine.data_dir, [(f"/bootstrap/{hash_of(SECRET)}".encode(), b"x")])
    assert [cause.code for cause in health().causes] == [StatusCode.K3S_TOKEN_NOT_KEPT]
    assert health().healthy
    write_store(machine.data_dir, [(SEALED_TOKEN_KEY, f"{hash_of(SECRET)} c1\n".encode())])
    assert not health().causes


def test_kubeadm_behind_a_load_balancer_is_known_by_its_ca(machine):
    machine.kind = "kubeadm"
    ca = f"  - --etcd-cafile={machine.root}/etc/kubernetes/pki/kvshim/ca.crt\n"
    machine.write({MANIFEST: kubeadm("https://192.0.2.9:2379")[MANIFEST] + ca})
    assert machine.read().state is HostState.DATA_LOST


def test_status_looks_only_as_root_and_at_a_node_of_setup(machine, codes, monkeypatch):
    machine.write(ON_SQLITE)
    machine.kind = ""
    assert codes() == []
    machine.kind = "k3s"
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert codes() == []


def test_status_warns_of_a_disabled_service(codes, monkeypatch):
    monkeypatch.setattr(service_state, "unit_property", lambda _: "disabled")
    assert codes() == [StatusCode.NOT_ENABLED]


def peers(*hosts: int):
    return {host: (f"https://192.0.2.{host}:2380",) for host in hosts}


@pytest.mark.parametrize(
    ("began", "present", "absent"),
    [
        (Began.RESTORED, [], "192.0.2.2, 192.0.2.3"),
        (Began.RESTORED, [2], "192.0.2.3"),
        (Began.JOINED, [3], "192.0.2.2"),
        (Began.RESTORED, [9], "one of 192.0.2.2, 192.0.2.3"),
        (Began.RESTORED, [2, 3], None),
        (Began.RESTORED, [2, 9], None),
        (Began.RECOVERED, [], None),
    ],
)
def test_status_notes_the_servers_that_have_not_joined_since_a_restore(
    machine, health, *, began, present, absent
):
    (kept := machine.data_dir / "backups/recover-1").mkdir(parents=True)
    write_member(kept, MemberNote(0xA, 1, peers=peers(2, 3)))
    write_member(machine.data_dir, MemberNote(0xB, 1, began=began, peers=peers(*present)))
    found = health()
    assert found.healthy, "a server that never returns must not fail --check"
    if absent is None:
        assert not found.causes
        return
    (note,) = found.causes
    assert note.code == StatusCode.NOT_JOINED
    assert note.text.endswith(f": {absent}")
    assert "kvshim add-node" in note.advice
