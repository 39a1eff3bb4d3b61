"""Steps of the story `production` in which a member stays down, and K3s is or is not restarted."""

from conformance.distributions.k3s_server import LOST
from conformance.real_cluster import production
from conformance.real_cluster.lab import Lab
from conformance.real_cluster.node import Node
from kvshim.machine.services.after_stop import DOWN_SECONDS
from tests.support.messages import says, wording
from tests.support.waiting import wait_until

CHECK = "kvshim-after-stop"
DROP_IN = "/etc/systemd/system/kvshim.service.d/k3s.conf"
FAULT = "/run/systemd/system/kvshim.service.d/fault.conf"
WAIT_SECONDS = DOWN_SECONDS + 60


def show(node: Node, unit: str, name: str) -> str:
    return node.run(f"systemctl show --value --property={name} {unit}").strip()


def k3s_pid(node: Node) -> str:
    return show(node, "k3s", "MainPID")


def restarts(node: Node) -> int:
    """How often K3s's journal says why it was restarted."""
    lines = node.run("journalctl --unit k3s --output=cat").splitlines()
    return sum(bool(says(line, wording("after_stop.restarting"))) for line in lines)


def uptime(node: Node) -> float:
    return float(node.read("/proc/uptime").split()[0])


def add_fault(node: Node, settings: str) -> None:
    node.run(f"install -D -m 644 /dev/stdin {FAULT}; systemctl daemon-reload", input=settings)


def remove_fault(node: Node) -> None:
    node.run(f"rm -f {FAULT}; systemctl daemon-reload; systemctl restart --no-block kvshim")


def wait_for_check(node: Node) -> None:
    """The timer is armed, fires, and its command ends."""
    assert node.succeeds(f"systemctl is-active {CHECK}.timer {CHECK}.service")
    node.wait(f"! systemctl is-active {CHECK}.timer {CHECK}.service", WAIT_SECONDS)


def wait_for_restart(node: Node) -> None:
    """K3s has closed its port, and cannot start without its store."""
    before = restarts(node)
    wait_until(lambda: restarts(node) > before, WAIT_SECONDS, every=1)
    node.wait("[[ -z $(ss -Hltn sport = 6443) ]]", 30)
    wait_until(lambda: show(node, "k3s", "ActiveState") == "activating", 30, every=1)


def has_lost_a_lease(node: Node) -> bool:
    return LOST in node.run("journalctl --unit k3s --output=cat")


def hand_over_leases(node: Node, other: Node) -> None:
    """A server that holds one would exit before kvshim restarts it."""
    node.run("systemctl stop k3s")
    other.wait(f"[[ $(k3s kubectl -n kube-system get leases) != *{node.name}_* ]]")
    node.run("systemctl start k3s")


def wait_for_cluster(lab: Lab) -> None:
    """Nobody starts K3s."""
    for node in lab.nodes:
        node.wait("systemctl is-active kvshim && systemctl is-active k3s")
    production.check_cluster(lab)


def stop_single_server(lab):
    """K3s exits by itself, and comes back with its store."""
    lab[1].run("systemctl stop kvshim")
    wait_for_check(lab[1])
    assert (has_lost_a_lease(lab[1]), restarts(lab[1])) == (True, 0)
    lab[1].run("systemctl start kvshim")


def set_up_older_node(lab):
    """Its first `setup` wrote no drop-in. The later steps show that the new one is in force."""
    node = lab[1]
    node.run(f"rm {DROP_IN}; systemctl daemon-reload")
    before = show(node, "kvshim", "MainPID")
    assert DROP_IN in node.run("kvshim setup --dry-run")
    assert not node.path(DROP_IN).exists()
    node.run("kvshim setup")
    assert show(node, "kvshim", "MainPID") == before
    assert CHECK in show(node, "kvshim", "ExecStopPost")


def upgrade_and_stop_twice(lab):
    """The first is upgraded, the second rebooted, and the third stopped, started and stopped."""
    one, two, three = lab.nodes
    before, node_pid = k3s_pid(one), show(one, "kvshim", "MainPID")
    one.run("dpkg --install /home/*/kvshim_*.deb")
    wait_until(lambda: show(one, "kvshim", "MainPID") not in (node_pid, "0"), 60)
    one.wait("systemctl is-active kvshim")
    two.reboot()
    three.run("systemctl stop kvshim; sleep 20; systemctl start kvshim")
    stopped_at = uptime(three)
    three.run("systemctl stop kvshim")

    wait_for_restart(three)

    assert uptime(three) - stopped_at >= DOWN_SECONDS
    assert not one.succeeds(f"systemctl is-active {CHECK}.timer {CHECK}.service")
    assert (k3s_pid(one), restarts(one), restarts(two)) == (before, 0, 0)
    assert "timed out" not in two.run("journalctl --unit kvshim")
    three.run("systemctl start kvshim")
    wait_for_cluster(lab)


def lose_majority(lab):
    """The first starts slowly, the second is stopped with its K3s, and the third keeps failing."""
    one, two, three = lab.nodes
    two.run("systemctl stop kvshim k3s")
    add_fault(three, "[Service]\nEnvironment=ETCD_QUOTA_BACKEND_BYTES=much\n")
    three.run("systemctl kill --signal=KILL kvshim")
    one.run("systemctl restart --no-block kvshim")

    wait_for_restart(three)
    before = restarts(three)
    crashes = int(show(three, "kvshim", "NRestarts"))
    wait_until(lambda: int(show(three, "kvshim", "NRestarts")) > crashes + 13, 300, every=2)

    assert restarts(three) == before
    assert show(one, "kvshim", "SubState") == "start"
    assert restarts(one) == 0
    assert (k3s_pid(two), show(two, "k3s", "Job"), restarts(two)) == ("0", "", 0)
    assert CHECK not in three.run("journalctl --unit kvshim")
    remove_fault(three)
    two.run("systemctl start kvshim k3s")
    wait_for_cluster(lab)


def queue_behind_endless_start(lab):
    """K3s's start is ordered after the member's. It continues when that ends.

    Here K3s's unit also wants the member's, yet its restart must not start a stopped member.
    """
    node = lab[1]
    hand_over_leases(node, lab[2])
    wants = "[Unit]\nWants=kvshim.service\n"
    node.run(
        "install -D -m 644 /dev/stdin /run/systemd/system/k3s.service.d/wants.conf", input=wants
    )
    node.run("systemctl daemon-reload; systemctl stop kvshim")
    wait_for_restart(node)
    assert (show(node, "kvshim", "ActiveState"), show(node, "kvshim", "Job")) == ("inactive", "")
    add_fault(node, "[Service]\nExecStartPre=sleep infinity\n")
    node.run("systemctl start --no-block kvshim; systemctl restart --no-block k3s")
    node.wait("systemctl list-jobs | grep -E 'k3s.service +start +waiting'", 30)
    remove_fault(node)
    wait_for_cluster(lab)
