"""What an operator reads in the commonest situations, under a real systemd.

Each screen equals its file in `screens/`; `--rewrite-golden` updates them. Where a screen has a
command for the situation, the test pastes it, and the cluster must be OK afterwards.
"""

import os
import re
from pathlib import Path

import pytest

from kvshim.machine.services import service
from tests.support.datastore import ETCDCTL
from tests.support.program import KVSHIM
from tests.support.terminal import command_in, steps_in
from tests.support.waiting import wait_until
from tests.system.deploy.systemd_container import VISIBLE, booted

pytestmark = [
    pytest.mark.nightly(part="packages"),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    pytest.mark.skipif(not ETCDCTL.exists(), reason="needs build/etcdctl"),
    pytest.mark.skipif(
        any(service.is_hidden(Path(path)) for path in VISIBLE),
        reason="needs a checkout and a Python outside /home, /root and /tmp",
    ),
]

SCREENS = Path(__file__).with_name("screens")
DATA, BACKUPS = "/var/lib/kvshim", "/var/nas/kvshim"
VARYING = {
    r"(?m)^[0-9a-f]{13,16} +": "ID                ",
    r"\b[0-9a-f]{13,16}\b": "ID",
    r"node-3 (and|or) node-2": r"node-2 \1 node-3",
    r"\d+s(?: to \d+s)? (old|ago)": r"5s \1",
    r"\d+ keys under large/ \(.*?,": "N keys under large/ (1.0 MiB,",
    r"just now|\d+ (?:seconds|minutes) ago": "5 seconds ago",
    r"[\d.]+ [KM]iB(?= in use| of| free)": "1.0 MiB",
    r"\d{4}-\d\d-\d\dT[\d:.]+Z|\d{8}T\d{6}Z?": "TIME",
    r"(revision|compact|saved-at|entry|entries|term)([ -])\d+": r"\1\2N",
    r"(?m)(?<=  no  ) +\S+ +(https://\S+): .*$": r"     N    \1: REASON",
    r"(?m) +$": "",
}


class Operator:
    def __init__(self, container, rewrites):
        self._container, self._rewrites = container, rewrites

    def run(self, script):
        path = f"{KVSHIM.parent}:{ETCDCTL.parent}:$PATH"
        return self._container.run(f"export PATH={path}; cd /var; {script}")

    def install(self, *flags):
        self.run(f"kvshim install-service --name=node-1 {' '.join(flags)}; etcdctl put key value")

    def status(self, word, options=""):
        said = [""]

        def look():
            said[0] = self.run(f"kvshim status {options} 2>&1 || true")
            return re.search(word, said[0]) and said[0]

        return wait_until(look, 60, lambda: said[0], every=1)

    def check(self, name, screen):
        text = screen + "\n"
        for pattern, replacement in VARYING.items():
            text = re.sub(pattern, replacement, text)
        if self._rewrites:
            (SCREENS / f"{name}.txt").write_text(text)
        assert text == (SCREENS / f"{name}.txt").read_text()

    def sees(self, name, word, options=""):
        self.check(name, screen := self.status(word, options))
        return screen

    def paste(self, command):
        return self._container.paste(command)

    def is_ok_again(self):
        self.status(r"\AOK ")
        assert self.run("etcdctl get key --print-value-only") == "value"

    def join(self, name, number):
        """Another node on this machine, as a unit of that name."""
        line = self.run("kvshim add-node --address 127.0.0.1:2380").split("kvshim join ")[1].split()
        flags = (
            f"--name={name} --data-dir=/var/{name} --listen-peer-urls=https://127.0.0.1:{number}380"
            f" --listen-client-urls=http://127.0.0.1:{number}379"
            f" --advertise-client-urls=http://127.0.0.1:{number}379"
        )
        unit = f"[Service]\nType=notify\nExecStart={KVSHIM} join {line[0]} {flags}\n"
        (self._container.units / f"{name}.service").write_text(unit)
        self.run(f"systemctl daemon-reload; systemctl start {name}")


@pytest.fixture
def operator(tmp_path, request):
    with booted(tmp_path) as container:
        container.prepare_for_install()
        container.run(f"mkdir -p {BACKUPS}")
        yield Operator(container, request.config.getoption("--rewrite-golden"))


def test_a_node_that_is_healthy_stopped_misconfigured_or_without_its_disk(operator):
    operator.install()
    operator.sees("healthy", r"\AOK ")

    operator.run("systemctl stop kvshim")
    operator.paste(command_in(operator.sees("stopped", "stopped"), "systemctl"))
    operator.is_ok_again()

    restart = "systemctl restart --no-block kvshim"
    operator.run(f"echo ETCD_QUOTA_BACKEND_BYTES=lots >>/etc/default/kvshim; {restart}")
    operator.sees("bad-setting", "has failed")
    operator.run("sed -i s/=lots/=4000000000/ /etc/default/kvshim")
    operator.is_ok_again()

    # An error of an earlier run is not shown.
    operator.run("systemctl stop kvshim")
    operator.sees("stopped", "stopped")

    operator.run(f"mount -t tmpfs tmpfs {DATA}; {restart}")
    operator.sees("disk-not-mounted", "has failed")
    operator.run(f"systemctl stop kvshim; umount {DATA}")
    operator.paste(steps_in(operator.sees("disk-mounted-again", "last run"))[0].command)
    operator.is_ok_again()


def test_a_node_with_backups_that_fail_and_are_restored(operator):
    operator.install()
    operator.paste(re.search("`(.*)`", operator.status("are off"))[1].replace("FOLDER", BACKUPS))
    screen = operator.sees("backup-folder-closed", r"(?s)\[backup-failing\].*Backups in")
    operator.paste(re.search("`(chown .*?)`", screen)[1])
    operator.sees("healthy-with-backups", "last verified")

    operator.run("mv /var/nas /var/away; mkdir /var/nas; etcdctl put other value")
    operator.sees("backups-fail", r"\[backup-failing\]")
    operator.run("rmdir /var/nas; mv /var/away /var/nas")
    operator.is_ok_again()

    operator.run(f"kvshim backup now; systemctl stop kvshim; rm -r {DATA}/*")
    said = operator.run(f"kvshim restore --from {BACKUPS} --data-dir {DATA} 2>&1")
    operator.check("restored", said)
    operator.paste(re.search(r"(?m)^  (kvshim install-service.*)", said)[1])
    operator.is_ok_again()


def test_a_store_that_is_full(operator):
    operator.install("--quota-backend-bytes=2000000")
    value = "$(head -c 100000 /dev/zero | tr '\\0' x)"
    operator.run(f"for n in $(seq 100); do etcdctl put large/$n {value} 2>&1 || break; done")
    operator.paste(command_in(operator.sees("store-full", "keys under large/"), "install-service"))
    operator.status(r"\AOK ")


def test_three_nodes_of_which_some_are_down_or_removed(operator):
    operator.install()
    operator.join("node-2", 12)
    operator.join("node-3", 13)
    operator.sees("three-healthy", "3 of 3 reached, 1 may fail")

    operator.run("systemctl stop node-3")
    operator.sees("one-of-three-down", "2 of 3 reached")
    operator.run("systemctl stop node-2")
    operator.sees("no-quorum", r"\[no-quorum\]")
    operator.sees("no-quorum-all", "--from-this-node", "--all")
    operator.run("systemctl start --no-block node-2 node-3")
    operator.is_ok_again()

    operator.run("kvshim remove-node node-1 --data-dir /var/node-2")
    operator.sees("removed", "last run failed")
