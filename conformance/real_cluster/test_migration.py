"""Three control planes move from etcd to kvshim and back, by docs/migrating.md."""

import json

import pytest

from conformance.real_cluster import kubeadm, stopped
from kvshim import __version__

PKI = "/etc/kubernetes/pki"
TLS = f"--cacert {PKI}/etcd/ca.crt --cert {PKI}/etcd/server.crt --key {PKI}/etcd/server.key"
IN_USE = ("etcd/server.crt", "etcd/peer.crt", "apiserver-etcd-client.crt")
CONFIGURATION = (
    "kubectl -n kube-system get cm kubeadm-config -o jsonpath={.data.ClusterConfiguration}"
)


def install_etcd(lab):
    first, *others = lab.add(1, 2, 3)
    kubeadm.init(lab, first, kubeadm.REAL_ETCD)
    for node in others:
        kubeadm.join(lab, node)


def migrate(lab):
    first, *others = lab.nodes
    lab.each(lab.nodes, lambda node: node.import_image(lab.current))
    for node in lab.nodes:
        stopped.install_etcd_run(lab, node)
    first.follow("migration-configure", {__version__: lab.current.version})
    stop_with_snapshot(lab)
    first.follow("migration-import")
    first.follow("migration-start")
    first.follow("kubeadm-check")
    for node in others:
        node.follow("stacked-rejoin")
        node.follow("kubeadm-check")
    require_all_members(lab, f"localhost/kvshim/etcd:{lab.current.version}")


def renew_certificates(lab):
    for node in lab.nodes:
        assert renewed_by(node, lambda node: node.run("kubeadm certs renew all")) == set(IN_USE)


def renew_with_external_etcd(lab):
    """The configuration of those who followed the manual of 0.2.0."""
    node, upload = lab[1], "kubeadm init phase upload-config kubeadm --config"
    node.run(f"{CONFIGURATION} > stacked.yaml")
    external = "  external: {endpoints: ['http://127.0.0.1:2379']}"
    node.run(f'sed "/^  local:/,/^    imageTag/c\\\\{external}" stacked.yaml > external.yaml')
    node.run(f"{upload} external.yaml")
    assert renewed_by(node, lambda node: node.run("kubeadm certs renew all")) == set()
    renewed = renewed_by(node, lambda node: node.follow("migration-renew-external"))
    assert renewed == {"etcd/server.crt", "apiserver-etcd-client.crt"}
    node.run(f"{upload} stacked.yaml")
    node.follow("kubeadm-check")


def migrate_back(lab):
    first, *others = lab.nodes
    image = first.follow("migration-back-configure").split()[-1]
    for node in lab.nodes:  # in place of a pull
        node.run(f"ctr -n k8s.io images tag localhost/real/etcd:3.7.5 {image}")
    stop_with_snapshot(lab)
    first.follow("migration-back-restore")
    first.follow("migration-start")
    first.follow("migration-back-check")
    for node in others:
        node.follow("stacked-rejoin")
        node.follow("migration-back-check")
    require_all_members(lab, image)


def stop_with_snapshot(lab):
    stopped.stop_api_servers(lab, lab.nodes)
    lab[1].follow("migration-snapshot")
    stopped.stop_members(lab, lab.nodes)
    stopped.move_data(lab.nodes)


def require_all_members(lab, image):
    for node in lab.nodes:
        assert f"image: {image}\n" in node.read("/etc/kubernetes/manifests/etcd.yaml")
        listed = json.loads(stopped.in_pod(node, f"etcdctl {TLS} member list -w json"))
        voters = [each["name"] for each in listed["members"] if not each.get("isLearner")]
        assert sorted(voters) == [each.name for each in lab.nodes]


def renewed_by(node, renew):
    """The certificates that have changed. Each must keep its names."""

    def read(name):
        names = f"openssl x509 -in {PKI}/{name} -noout -subject -ext subjectAltName"
        return node.read(f"{PKI}/{name}"), node.run(names)

    before = {name: read(name) for name in IN_USE}
    renew(node)
    after = {name: read(name) for name in IN_USE}
    assert [names for _, names in after.values()] == [names for _, names in before.values()]
    return {name for name in IN_USE if after[name] != before[name]}


@pytest.mark.nightly(part="real-cluster-migration")
def test_migration(story):
    story.run(install_etcd, migrate, renew_certificates, renew_with_external_etcd, migrate_back)
