"""`python -m bench.demo_install` (`make demo-install`): demonstrates the installation.

Installs the package on three bare Debian 12 machines, and forms a cluster with the commands in
docs/deploying.md. Ansible then does the same on three other machines, and a second Ansible run must
change nothing.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import yaml

from bench.machines import Machine, Machines, debian_root, missing_tools
from tests.support.datastore import REPOSITORY
from tests.support.waiting import wait_until

ROOT = REPOSITORY / "build/debian"
PACKAGES = REPOSITORY / "build/release"
PLAYBOOKS = REPOSITORY / "deploy/ansible"
METRICS = "--listen-metrics-urls=http://0.0.0.0:2381"
FETCH = """python3 -c '
import urllib.request as web
print(web.urlopen("http://127.0.0.1:2381/metrics").read().decode())'
"""
SECONDS_MAX = 60.0


@contextmanager
def timed(what: str) -> Iterator[None]:
    """Print how long the block took."""
    began = time.monotonic()
    yield
    print(f"{time.monotonic() - began:6.1f} s  {what}", flush=True)


def by_hand(machines: Sequence[Machine], package: Path) -> None:
    """Run the commands from the manual."""
    first, *others = machines
    for machine in machines:
        shutil.copy(package, machine.root / "root")
        with timed(f"apt install ./{package.name}   # on {machine.name}"):
            machine.run(f"apt install -y /root/{package.name}")
    with timed(f"kvshim install-service {METRICS}   # on {first.name}"):
        first.run(f"kvshim install-service {METRICS}")
    for machine in others:
        line = first.run("kvshim add-node").strip()
        shown = re.sub("#[^ ]+", "#...", line)
        with timed(f"{shown} {METRICS}   # on {machine.name}"):
            machine.run(f"{line} {METRICS}")
    with timed("until all three vote"):
        wait_voters(first)
    print(first.run("kvshim status"))
    for machine in machines:
        page = machine.run(FETCH)
        assert "etcd_server_has_leader 1" in page.splitlines(), page
    print("Each shows Prometheus its leader, on port 2381.\n")


def wait_voters(machine: Machine) -> None:
    status = partial(machine.run, "kvshim status || true")
    wait_until(lambda: "Voters: 3 of 3 reached" in status(), SECONDS_MAX, status, every=0.2)


def by_ansible(all_: Machines, machines: Sequence[Machine], package: Path, folder: Path) -> None:
    """Run the role in deploy/ansible, and check that a second run changes nothing."""
    for machine in machines:
        machine.run("apt install -y --no-install-recommends python3 python3-apt")
    hosts = {machine.name: {"ansible_host": machine.address} for machine in machines}
    own = {"kvshim_package": str(package), "kvshim_client_url": "https://{{ ansible_host }}:2379"}
    groups = {"kvshim": {"hosts": hosts, "vars": own}, "kvshim_outdated": {}}
    inventory = folder / "inventory.yml"
    inventory.write_text(yaml.safe_dump(groups))
    with timed("ansible-playbook site.yml"):
        play(all_, inventory)
    wait_voters(machines[0])
    with timed("ansible-playbook site.yml   # again"):
        said = play(all_, inventory)
    changes = re.findall(r"changed=(\d+)", said)
    assert changes == ["0"] * len(machines), said
    print("The second run changed nothing.")


def play(machines: Machines, inventory: Path) -> str:
    options = "-o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
    done = subprocess.run(
        [
            *("ip", "netns", "exec", machines.namespace, "ansible-playbook", "site.yml"),
            *("-i", str(inventory), "--user=root", f"--private-key={machines.key}"),
            f"--ssh-common-args={options}",
        ],
        cwd=PLAYBOOKS,
        env={**os.environ, "ANSIBLE_HOME": str(inventory.parent)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def main() -> int:
    """Run the demo, and clean up everything except the cached Debian root."""
    if lacking := missing_tools():
        print(f"demo-install needs {lacking}: see bench/machines.py", file=sys.stderr)
        return 1
    package = max(PACKAGES.glob("kvshim_*.deb"), key=lambda path: path.stat().st_mtime)
    root = debian_root(ROOT)
    with tempfile.TemporaryDirectory() as folder, Machines(Path(folder), root) as machines:
        by_hand(machines.boot("one", "two", "three"), package)
        if shutil.which("ansible-playbook") is None:
            print("Ansible was not tried: there is no ansible-playbook.")
            return 0
        by_ansible(machines, machines.boot("four", "five", "six"), package, Path(folder))
    return 0


if __name__ == "__main__":
    sys.exit(main())
