"""The whole life of a cluster, from the move to the way back, by a distribution's page.

It is one that `kvshim setup` has not made: those have their stories in conformance/real_cluster.
"""

import json
import re
from collections.abc import Sequence
from typing import Protocol

from conformance.distributions.machines import Machine
from conformance.distributions.printed import WITHOUT_SETUP, PrintedPlan, check, not_ok, sources_of
from conformance.real_cluster.blocks import block
from kvshim import __version__
from tests.support.previous_versions import PREVIOUS_RELEASE

BACKUPS = "/var/backups/kvshim"
"""The plan's default, which is the hardest case: each machine has its own."""


class ManualPage(Protocol):
    """The distribution's half of each step. kvshim's half is the same for all."""

    def add(self, member: Machine, new: Machine) -> None:
        """Install and start the distribution on a machine that has joined kvshim."""

    def forget(self, member: Machine, lost: Machine) -> None:
        """Remove a lost machine from Kubernetes."""

    def renew(self, voter: Machine, others: Sequence[Machine]) -> None:
        """Give every API server a new certificate, and restart it."""

    def stop(self, machine: Machine) -> None:
        """Stop the API server before a restore."""

    def reconnect(self, voter: Machine, others: Sequence[Machine]) -> None:
        """Start every API server with the certificates of the restored cluster."""

    def go_back(self, voter: Machine, others: Sequence[Machine]) -> None:
        """Take the way back that keeps all writes."""


def live(page: ManualPage, machines: Sequence[Machine]) -> None:
    """The first of four machines runs the distribution on its own store. The others are empty."""
    first, second, third, fourth = machines
    life = _Life(page, first)
    life.works("installed")
    assert not_ok(PrintedPlan([first], release=WITHOUT_SETUP).move()) == {}
    life.works("moved")

    life.add(second)
    life.add(third)
    life.passes_checks("grown")

    life.lose(second)
    life.works("lost")
    first.run(block("remove-node", {"node-3": second.name}))
    page.forget(first, second)
    life.add(fourth)
    life.passes_checks("replaced")

    life.upgrade()
    life.works("upgraded")

    page.renew(third, [first, fourth])
    life.works("renewed")

    life.restore()
    life.passes_checks("restored")

    page.go_back(fourth, [first, third])
    life.works("back")
    for machine in life.members:
        machine.run("systemctl is-active kvshim || systemctl is-enabled kvshim", code=1)


class _Life:
    """The running machines, and the ConfigMaps that each must list."""

    def __init__(self, page: ManualPage, first: Machine) -> None:
        self.page, self.members = page, [first]
        self.written = set(first.config_maps())

    def works(self, step: str) -> None:
        print(f"=== {step}", flush=True)
        for machine in self.members:
            machine.wait_ready()
            machine.kubectl(f"create configmap {step}-{machine.name}")
            self.written.add(f"{step}-{machine.name}")
            assert set(machine.config_maps()) == self.written

    def passes_checks(self, step: str) -> None:
        self.works(step)
        self._wait_for_voters()
        for machine in self.members:
            check(machine)

    def add(self, new: Machine) -> None:
        member = self.members[0]
        [join] = _printed("join", member.run(block("add-node")))
        new.run(f"{join} --install-service")
        new.run(f"runuser -u kvshim -- test -w {BACKUPS}")
        self.page.add(member, new)
        self.members.append(new)

    def lose(self, machine: Machine) -> None:
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": machine.name}}
        machine.kubectl("apply --validate=false -f -", json.dumps(node))
        machine.run("ip link set eth0 down; kill -KILL -- $(sed s/^/-/ /run/units/*) || true")
        self.members.remove(machine)

    def upgrade(self) -> None:
        """There is no later version, so the members first go back to the last release."""
        release, sources = PREVIOUS_RELEASE, sources_of(PREVIOUS_RELEASE)
        for machine in self.members:
            machine.run(f"ln -s {sources} kvshim_{release}_amd64.deb")
        for version, wait in ((release, "package-rollback-check"), (__version__, "package-check")):
            for machine in self.members:
                machine.run(block("package-upgrade", {__version__: version}))
                machine.run(block(wait))
                assert version in machine.run("kvshim version")

    def restore(self) -> None:
        for machine in self.members:
            self.page.stop(machine)
        *others, voter = self.members
        voter.run("kvshim backup now")
        for machine in (*others, voter):
            machine.run(block("service-set-aside"))
        advice = voter.run(f"kvshim restore --from {BACKUPS} --data-dir /var/lib/kvshim")
        print(advice)
        voter.run(*_printed("install-service", advice))
        for machine, join in zip(others, _printed("join", advice), strict=True):
            machine.run(join)
        self._wait_for_voters()
        self.page.reconnect(voter, others)

    def _wait_for_voters(self) -> None:
        self.members[0].run("until kvshim status -o json | grep 'reached.: 3'; do sleep 2; done")
        self.members[0].run(block("package-check"))


def _printed(command: str, output: str) -> list[str]:
    return re.findall(rf"(?m)^ *(kvshim {command} .*)", output)
