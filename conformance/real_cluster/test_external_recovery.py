"""The Debian package as external etcd with `--client-tls`: renewal, restore, a lost majority."""

import textwrap
import time

import pytest
import yaml

from conformance.real_cluster import external, kubeadm
from conformance.real_cluster.blocks import block
from tests.support.datastore import BUILD_DIR
from tests.support.waiting import wait_until

BACKUPS = "/mnt/shared/backups"
CERTIFICATES = "/etc/kubernetes/pki/kvshim"
LOSS_SECONDS_MAX = 10
"""What docs/backups.md promises if the whole cluster is lost."""


def copy_certificates(source, node):
    node.run(f"mkdir -p {CERTIFICATES}")
    for name in ("ca.crt", "client.crt", "client.key"):
        node.copy_in(source.path(f"{CERTIFICATES}/{name}"), CERTIFICATES)


def new_machines(lab, *numbers):
    """With the package, and the backup key that the printed commands name."""

    def prepare(node):
        external.install_package(node, lab.current)
        node.run("cp /mnt/shared/backup.key .")
        node.run(block("service-backups").splitlines()[0])
        return node

    return lab.each(lab.add(*numbers), prepare)


def verify_backups(lab):
    lab[2].wait(block("backup-verify", {"s3://backups/prod": BACKUPS}))


def install(lab):
    first, *others = lab.add(1, 2, 3)
    lab.each(lab.nodes, lambda node: external.install_package(node, lab.current))
    first.follow("client-tls-install")
    for node in others:
        external.add_member(node, by=first)
    printed = first.follow("client-certificate").partition("ClusterConfiguration:\n")[2]
    config = yaml.safe_load(block("external-config")) | yaml.safe_load(textwrap.dedent(printed))
    assert len(config["etcd"]["external"]["endpoints"]) == 3
    kubeadm.init(lab, first, yaml.safe_dump(config))


def join_two(lab):
    for node in lab.nodes[1:]:
        kubeadm.join(lab, node)
    external.check_cluster(lab)


def renew_client_certificate(lab):
    before = lab[1].read(f"{CERTIFICATES}/client.crt")
    lab[1].follow("client-certificate")
    for node in lab.nodes[1:]:
        copy_certificates(lab[1], node)
    assert lab[3].read(f"{CERTIFICATES}/client.crt") != before
    lab[3].copy_in(BUILD_DIR / "etcdctl", "/usr/local/bin")
    lab[3].run(block("client-tls-etcdctl") + "etcdctl endpoint health --cluster")


def back_up(lab):
    """Each member restarts, so the API servers connect again with their new certificate."""
    lab[1].run(f"install -d -o kvshim {BACKUPS}; openssl rand -base64 32 >/mnt/shared/backup.key")
    for node in lab.nodes:
        node.run("cp /mnt/shared/backup.key .")
        node.follow("service-backups", {"s3://my-bucket/kvshim": BACKUPS})
    external.check_cluster(lab)
    verify_backups(lab)


def restore_members(lab):
    first, *others = lab.nodes
    printed = first.follow("service-restore", {"s3://backups/prod": BACKUPS})
    (start,) = external.printed_commands(printed, "kvshim install-service")
    first.run(start)
    for node, join in zip(others, external.printed_commands(printed, "kvshim join"), strict=True):
        node.run(join)
    first.follow("restore-client-certificate")


def restore_in_place(lab):
    """A clean stop uploads the last changes, so nothing may be lost."""
    lab.each(lab.nodes, lambda node: node.follow("external-stop-api-server"))
    lab.each(lab.nodes, lambda node: node.follow("service-set-aside"))
    restore_members(lab)
    for node in lab.nodes[1:]:
        copy_certificates(lab[1], node)
    lab.each(lab.nodes, lambda node: node.follow("external-start-api-server"))
    external.check_cluster(lab)
    verify_backups(lab)


def restore_on_new_machines(lab):
    lab[1].run("tar -cf /mnt/shared/kept.tar /etc/kubernetes/pki /root/kubeadm.yaml")
    lost_at = time.time()
    for node in lab.nodes:
        node.cut_power()
    lab.ledger.allow_loss(lost_at - LOSS_SECONDS_MAX)
    for node in lab.nodes:
        lab.destroy(node)

    first, *others = new_machines(lab, 1, 2, 3)
    first.run("tar -xf /mnt/shared/kept.tar -C /")
    restore_members(lab)
    first.follow("kubeadm-init")
    for node in others:
        first.follow("external-delete-node", {"node-3": node.name})


def join_two_again(lab):
    join_two(lab)
    verify_backups(lab)


def recover_lost_majority(lab):
    survivor, lost_at = lab[3], time.time()
    lab[1].cut_power()
    lab[2].cut_power()
    lab.ledger.allow_loss(lost_at - 1)  # the survivor may not have had the last entries
    lab.destroy(lab[1])
    lab.destroy(lab[2])
    wait_until(lambda: not survivor.succeeds("kvshim status"), 60)

    survivor.follow("service-compare-logs")
    survivor.paste(block("service-recover"))

    lab.ledger.wait_for_write()


def replace_two(lab):
    for number in (1, 2):
        lab[3].wait(block("external-delete-node", {"node-3": f"node-{number}"}))
    for node in new_machines(lab, 1, 2):
        external.add_member(node, by=lab[3])
        kubeadm.join(lab, node, by=lab[3])
    external.check_cluster(lab)
    verify_backups(lab)


@pytest.mark.nightly(part="real-cluster-external-recovery")
def test_external_recovery(story):
    story.run(
        install,
        join_two,
        renew_client_certificate,
        back_up,
        restore_in_place,
        restore_on_new_machines,
        join_two_again,
        recover_lost_majority,
        replace_two,
    )
