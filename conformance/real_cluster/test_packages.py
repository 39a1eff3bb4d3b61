"""Bare machines upgrade from the previous release's package under load, and go back.

The commands are those of docs/upgrading.md. The story writes what it ran to a transcript.
"""

import re
from functools import partial
from pathlib import Path

import pytest

from conformance.real_cluster import host
from conformance.real_cluster.bare_disk import bare_disk
from conformance.real_cluster.blocks import block
from conformance.real_cluster.lab import Lab
from conformance.real_cluster.node import CommandFailed, Node
from kvshim import __version__
from tests.support.previous_versions import PREVIOUS_RELEASE
from tests.system.deploy import built

ETCDCTL = "/opt/k3s/bin/etcdctl --command-timeout=20s"
BACKUPS = "/mnt/shared/backups"
WRITER = f"""
for i in $(seq 20000); do
    key=/load/$HOSTNAME/$i
    if {ETCDCTL} put $key $i; then echo $key >>written; else echo $key >>failed; fi
    [ ! -e stop ] || break
    sleep 0.05
done
"""
RUNNING_PROGRAM = "readlink /proc/$(systemctl show --value -p MainPID kvshim)/exe"
STOP_ADVICE = r"run '(.+?)' on all members"
AS_OLDER = f"""
dpkg-deb --raw-extract kvshim_{PREVIOUS_RELEASE}_amd64.deb older
sed -i 's/^Version: .*/Version: 0.7.0/' older/DEBIAN/control
dpkg-deb -Znone --build older older.deb
"""


@pytest.fixture
def disk() -> Path:
    host.require()
    return bare_disk()


def shown(lab: Lab, node: Node, script: str) -> str:
    """Run a command, and add it to the transcript."""
    printed = node.run(f"{{ {script}\n}} 2>&1", 900, input="y\n")
    lab.notes.setdefault("transcript", []).append(f"{node.name}# {script.strip()}\n{printed}")
    return printed


def count(node: Node, file: str) -> int:
    return int(node.run(f"wc -l <{file}"))


def running_program(node: Node) -> str:
    return node.run(RUNNING_PROGRAM)


def running_version(node: Node) -> str:
    """By the interpreter of the service's process, since only the new package has its own."""
    return __version__ if running_program(node).startswith("/usr/lib/kvshim/") else PREVIOUS_RELEASE


def form_previous_cluster(lab):
    first, *others = nodes = lab.add(1, 2, 3)
    for node in nodes:
        node.copy_in(lab.previous.deb)
        node.copy_in(lab.current.deb)
    lab.each(nodes, lambda node: node.run(f"apt install -y ./{lab.previous.deb.name}"))
    first.run(f"install -d -m777 {BACKUPS}; kvshim install-service --backup-to={BACKUPS}")
    for node in others:
        node.run(f"{first.run('kvshim add-node').strip()} --backup-to={BACKUPS}")
    first.wait("grep -q '3 of 3 reached' <(kvshim status)")
    for node in nodes:
        node.follow("package-rollback-check")
        node.write("writer", WRITER)
        node.run("touch written failed; systemd-run --same-dir bash writer")


def roll(lab: Lab, command: str, check: str, version: str) -> None:
    """No request fails, except those to the member that restarts."""
    for node in lab.nodes:
        others = [other for other in lab.nodes if other is not node]
        failed = [count(other, "failed") for other in others]
        settings = node.read("/etc/default/kvshim")
        shown(lab, node, block(command))
        shown(lab, node, block(check))
        assert running_version(node) == version
        assert node.read("/etc/default/kvshim") == settings
        for each in lab.nodes:
            each.wait(f"[ $(wc -l <written) -gt {count(each, 'written') + 5} ]")
        assert [count(other, "failed") for other in others] == failed


def upgrade(lab):
    roll(lab, "package-upgrade", "package-check", __version__)
    for node in lab.nodes:
        assert node.run("ls /usr/lib/kvshim").split() == ["bin", "lib", "share"]


def go_back(lab):
    roll(lab, "package-rollback", "package-rollback-check", PREVIOUS_RELEASE)
    for node in lab.nodes:
        assert not node.succeeds("test -e /usr/lib/kvshim/lib")


def back_up_between_unpacking_and_restart(lab):
    """The old node has lost its files, so its child processes fail. Nothing may be lost by that."""
    for node in lab.nodes:
        shown(lab, node, f"dpkg --unpack {lab.current.deb.name}")
    shown(lab, lab[1], "timeout 60 kvshim backup now || true")
    for node in lab.nodes:
        shown(lab, node, "dpkg --configure kvshim")
        node.wait(f"{RUNNING_PROGRAM} | grep -q kvshim")
        node.wait(f"{ETCDCTL} endpoint health")
    shown(lab, lab[1], "kvshim backup now")
    for node in lab.nodes:
        shown(lab, node, block("package-check"))


def check_all_writes(lab):
    for node in lab.nodes:
        node.run("touch stop")
        node.wait("! pgrep -fx '.*/bash writer'")
    written = {key for node in lab.nodes for key in node.read("written").split()}
    listing = f"{ETCDCTL} get --prefix --keys-only /load/"
    for node in lab.nodes:
        assert written <= set(node.run(f"{listing} --consistency=s").split())
    shown(lab, lab[1], "kvshim backup now && kvshim backup verify --all")
    failed = sum(count(node, "failed") for node in lab.nodes)
    lab.notes["transcript"].append(f"{len(written)} writes acknowledged and kept, {failed} failed")
    (host.CACHE / "package-upgrade.txt").write_text("\n".join(lab.notes["transcript"]))


@pytest.mark.nightly(part="upgrade")
def test_package_upgrade(story):
    steps = upgrade, go_back, back_up_between_unpacking_and_restart
    story.run(form_previous_cluster, *steps, check_all_writes)


def refuse_to_skip_a_release(lab):
    (node,) = lab.add(1)
    node.copy_in(lab.previous.deb)
    node.copy_in(lab.current.deb)
    node.run(f"{AS_OLDER} apt install -y ./older.deb; kvshim install-service; {ETCDCTL} put a b")
    pid = partial(node.run, "systemctl show --value -p MainPID kvshim")
    before = pid()
    with pytest.raises(CommandFailed) as refused:
        node.follow("package-upgrade")
    assert pid() == before
    node.run(f"{ETCDCTL} put c d")
    node.run(re.search(STOP_ADVICE, refused.value.output)[1])
    node.follow("package-upgrade")
    node.run("systemctl start kvshim")
    assert node.run(f"{ETCDCTL} get a").split() == ["a", "b"]


@pytest.mark.nightly(part="packages")
def test_package_refusal(story):
    story.run(refuse_to_skip_a_release)


def set_up_from_the_tarball(lab):
    (node,) = lab.add(1)
    node.run("apt-get purge -y 'python3*' 'libpython3*'; ! command -v python3")
    node.copy_in(built.file("amd64", "tar.gz"))
    node.follow("tarball-install")
    node.run("kvshim setup --for kubeadm || [ $? = 1 ]")  # it warns of backups on the same disk
    node.run("kvshim backup now")


def upgrade_the_tarball(lab):
    node = lab[1]
    advised = re.search("run: (systemctl .*)", node.follow("tarball-install"))[1]
    node.run(f"kvshim backup now; {advised}")
    assert running_program(node).startswith(node.run("readlink -f /opt/kvshim/current").strip())
    node.reboot()
    node.wait("kvshim backup now")


def change_by_the_advice(node: Node, install: str, folder: str) -> None:
    """An installation beside another one is refused, since the service would keep that one."""
    with pytest.raises(CommandFailed) as refused:
        node.follow(install)
    assert running_program(node)
    advice = re.search(r"run '(.+?)', then .*? '(.+?)'", refused.value.output)
    node.run(f"{advice[1]}\n{block(install)}\n{advice[2]}", input="y\n")
    node.reboot()
    node.wait("kvshim backup now")
    assert running_program(node).startswith(folder)
    assert node.run("realpath $(command -v kvshim)").startswith(folder)


def change_to_the_package_and_back(lab):
    node = lab[1]
    node.copy_in(lab.current.deb)
    identity = node.run("sha256sum /etc/default/kvshim /var/lib/kvshim/pki/ca.*")
    change_by_the_advice(node, "package-upgrade", "/usr/lib/kvshim/")
    change_by_the_advice(node, "tarball-install", "/opt/kvshim/")
    assert node.run("sha256sum /etc/default/kvshim /var/lib/kvshim/pki/ca.*") == identity


def refuse_to_replace_an_older_node(lab):
    node, program = lab[1], "/opt/kvshim/bin/kvshim"
    node.run(f"rm {program}; printf '#!/bin/sh\\necho kvshim Version: 0.7.0\\n' >{program}")
    node.run(f"chmod +x {program}")
    with pytest.raises(CommandFailed) as refused:
        node.follow("tarball-install")
    node.run(re.search(STOP_ADVICE, refused.value.output)[1])
    node.follow("tarball-install")
    node.run("systemctl start kvshim; kvshim backup now")


@pytest.mark.nightly(part="packages")
def test_tarball(story):
    changes = change_to_the_package_and_back, refuse_to_replace_an_older_node
    story.run(set_up_from_the_tarball, upgrade_the_tarball, *changes)
