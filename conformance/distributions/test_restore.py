"""The guided restore of a single K3s server. conformance/real_cluster/test_restore.py has three."""

import re
import time

import pytest

from conformance.distributions.machines import Machine
from conformance.distributions.setup_steps import LOCAL, SETUP, at_terminal, run
from tests.support.messages import says, wording
from tests.support.terminal import steps_in

pytestmark = [pytest.mark.timeout(900), pytest.mark.nightly(part="conformance")]

COLUMNS, ROWS = 120, 40
VOLUME = """
apiVersion: v1
kind: PersistentVolume
metadata: {name: %s}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  hostPath: {path: /srv}
  persistentVolumeReclaimPolicy: %s
"""
KINDS = ("configmap", "secret generic", "serviceaccount", "quota", "namespace")


def screen_of(output: str) -> list[str]:
    """The rows that stay on a terminal. A progress bar hides the cursor, and erases itself."""
    text = re.sub(r"(?s)\x1b\[\?25l.*?\x1b\[\?25h\n", "", output)
    text = re.sub(r"\x1b\[[\d;?]*[a-zA-Z]", "", text)
    text = text.removeprefix("yes\n").replace("to restore: ", "to restore: yes\n")  # typed ahead
    lines = text.splitlines()
    return [line[at : at + COLUMNS] for line in lines for at in range(0, len(line) or 1, COLUMNS)]


def as_user(machine: Machine, command: str) -> str:
    """As under sudo, for which the printed commands are longer. `sudo` itself only runs them."""
    return at_terminal(machine, f"export SUDO_USER=root; {command}", "yes")


def make_mistakes(machine: Machine) -> str:
    """More of each kind of loss than the preview has lines for. Returns a time before them."""
    for kind in KINDS:
        machine.kubectl(f"create {kind} deleted")
        machine.kubectl(f"create {kind} changed")
    machine.kubectl("apply -f -", VOLUME % ("music", "Delete"))
    time.sleep(2)
    moment = machine.run("date -u +%FT%TZ").strip()
    time.sleep(2)
    resources = ",".join(kind.split()[0] for kind in KINDS)
    machine.kubectl(f"delete --wait=false {resources} deleted")
    machine.kubectl(f"label {resources} changed by=mistake")
    for kind in KINDS:
        machine.kubectl(f"create {kind} new")
    for name in ("photos", "music"):
        machine.kubectl("apply -f -", VOLUME % (name, "Retain"))
    machine.run("kvshim backup now")
    return moment


def test_restore_fits_one_screen_and_its_way_back_and_clean_up_work(boot):
    [machine] = boot(1)
    machine.run("""printf '#!/bin/sh\\nexec "$@"' | install /dev/stdin /run/lab/bin/sudo""")
    run(machine, SETUP)
    machine.install_k3s()
    machine.wait_ready()
    command = f"sudo kvshim restore --at {make_mistakes(machine)}"

    said = as_user(machine, command)

    print(*(screen := [f"$ {command}", *screen_of(said)]), sep="\n")
    assert len(screen) <= ROWS
    assert {"  persistentvolumes: 1 (photos)", "  secrets: 1 in default (new)"} <= set(screen)
    assert wording("restore.unretained", names="music") in screen
    assert says(said, wording("restore.undo_instead"))
    assert machine.config_maps() == ["changed", "deleted"]

    (back,) = re.findall(r"(?m)^The way back.*`(.*)`$", said)
    said = as_user(machine, back)
    assert machine.config_maps() == ["changed", "new"]

    files, backups = steps_in(said)
    assert says(backups.line, wording("restore.loses_way_back"))
    at_terminal(machine, f"{files.command}; {backups.command}", "yes", "yes")
    assert machine.run("ls /var/lib/kvshim/backups") == ""
    assert machine.run("kvshim backup list").count("Cluster ") == 1
    run(machine, f"kvshim backup verify {LOCAL}; kvshim status --check")
    assert machine.config_maps() == ["changed", "new"]
