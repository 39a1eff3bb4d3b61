"""Each procedure against each interruption, under a real systemd and on a real terminal.

The interruption comes when the procedure has stopped K3s, or its store.
"""

import os
import re
import shlex
import shutil
import sys
import time
from dataclasses import dataclass
from pathlib import Path

import pytest

from kvshim.machine.services import service
from tests.support.datastore import ETCDCTL
from tests.support.messages import says, wording
from tests.support.program import KVSHIM
from tests.support.ssh_terminal import SshTerminal
from tests.support.terminal import steps_in
from tests.support.waiting import wait_until
from tests.system.deploy.systemd_container import VISIBLE, booted

pytestmark = [
    pytest.mark.nightly(part="procedures"),
    pytest.mark.timeout(400),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    pytest.mark.skipif(not ETCDCTL.exists(), reason="needs build/etcdctl"),
    pytest.mark.skipif(
        any(service.is_hidden(Path(path)) for path in VISIBLE),
        reason="needs a checkout and a Python outside /home, /root and /tmp",
    ),
]

PATH = f"/run/units/bin:{KVSHIM.parent}:{ETCDCTL.parent}:/usr/bin:/bin"
"""Without /usr/sbin, as after Debian's plain `su`."""

DROP_IN = "/etc/rancher/k3s/config.yaml.d/zz-kvshim.yaml"
K3S_UNIT = f"""
[Service]
Type=notify
NotifyAccess=all
Environment=PATH={PATH}
ExecStart=/run/units/bin/k3s server
Restart=always
RestartSec=3
[Install]
WantedBy=sysinit.target
"""
PAUSING_SYSTEMCTL = """#!/bin/bash
/usr/bin/systemctl "$@"
code=$?
if [ -e /run/pause ] && read -r unit call < /run/pause && [[ "$*" = $call ]] &&
    ! /usr/bin/systemctl is-active --quiet "$unit"; then
    rm /run/pause
    echo $PPID > /run/units/paused
    until [ -e /run/units/go ]; do sleep 0.1; done
    cat /run/units/go
fi
exit $code
"""
KINE = """
import hashlib, pathlib, sqlite3
pathlib.Path("/var/lib/rancher/k3s/server/token").write_text("K10abc::server:password")
bootstrap = "/bootstrap/" + hashlib.sha256(b"password").hexdigest()[:12]
db = sqlite3.connect("/var/lib/rancher/k3s/server/db/state.db", isolation_level=None)
db.execute("PRAGMA journal_mode=WAL")
columns = "name, created, deleted, create_revision, prev_revision, lease, value, old_value"
db.execute(f"CREATE TABLE kine (id INTEGER PRIMARY KEY AUTOINCREMENT, {columns})")
for key in ("/registry/health", "/registry/namespaces/kube-system", bootstrap, "/mine"):
    db.execute("INSERT INTO kine VALUES (NULL, ?, 1, 0, 0, 0, 0, ?, NULL)", (key, b"k8s:enc:0"))
"""
CLIENT = (
    "etcdctl --endpoints https://127.0.0.1:2379 --cacert /etc/rancher/k3s/kvshim/ca.crt"
    " --cert /etc/rancher/k3s/kvshim/client.crt --key /etc/rancher/k3s/kvshim/client.key"
)
STATE = f"""
for unit in k3s kvshim; do
    systemctl is-enabled $unit 2>&1 | grep -x enabled || true; systemctl is-active $unit || true
done
grep -so '"cluster_id": *[^,]*' /var/lib/kvshim/member.json || true
cat /etc/default/kvshim {DROP_IN} /etc/kvshim/*unfinished 2> /dev/null || true
"""


class Server:
    def __init__(self, container):
        self.container, self.units = container, container.units
        (self.units / "bin").mkdir()
        shutil.copy(Path(__file__).with_name("small_k3s.sh"), self.units / "bin/k3s")
        (self.units / "bin/systemctl").write_text(PAUSING_SYSTEMCTL)
        container.prepare_for_install()
        self.run("chmod 755 /run/units/bin/*; ip link set lo up; ip addr add 192.0.2.1 dev lo")
        self.run("ip route add default dev lo src 192.0.2.1")
        self.run("echo 127.0.0.1 localhost $(hostname) > /etc/hosts")

    def run(self, script):
        return self.container.run(f"export PATH={PATH}; cd /var; {script}")

    def start_k3s(self):
        (self.units / "k3s.service").write_text(K3S_UNIT)
        self.run("systemctl daemon-reload; systemctl enable --now k3s")

    def become_node(self):
        self.run("kvshim setup --for k3s")
        self.start_k3s()
        self.run(f"{CLIENT} put /mine value; kvshim backup now")

    def start_other(self):
        """Another cluster, on other ports. Returns its command for a join."""
        place, clients = "--data-dir=/var/other", "--listen-client-urls=https://127.0.0.1:3379"
        flags = f"--name=other {place} --setup-for=k3s --client-tls {clients}"
        self.run(f"systemd-run --unit=other --property=Type=notify {KVSHIM} {flags}")
        line = self.run(f"kvshim add-node {place} --address 192.0.2.1:3380")
        return re.search("kvshim join .*", line)[0].replace(":3379", ":2379")

    def type(self, command):
        env = {"PATH": f"{PATH}:{os.environ['PATH']}", "TERM": "xterm"}
        words = ["env", f"PATH={PATH}", *shlex.split(command)]
        return SshTerminal(*words, prefix=self.container.enter, env=env)

    def status(self):
        return self.run("kvshim status 2>&1 || true")

    def wait_until_idle(self):
        wait_until(lambda: self.run("flock -ns /run/kvshim-procedure.lock echo y || true"), 200)


@dataclass
class Procedure:
    command: str
    pause: str
    """A stopped unit, and a pattern for the call of systemctl after which to pause."""
    is_done: str


def setup(server):
    server.become_node()
    is_done = "grep -q 48h /etc/default/kvshim"
    return Procedure("kvshim setup --backup-keep 48h", "kvshim stop kvshim.service", is_done)


def move(server):
    server.run(f"mkdir -p /var/lib/rancher/k3s/server/db; {sys.executable} -c {shlex.quote(KINE)}")
    server.start_k3s()
    is_done = (
        f"{CLIENT} get /mine | grep -q enc && test ! -e /var/lib/rancher/k3s/server/db/state.db"
    )
    command = (
        "kvshim setup --move --backup-to /var/backups/kvshim --notify-file= --heartbeat-url-file="
    )
    return Procedure(command, "k3s show*ActiveState*k3s", is_done)


def restore(server):
    server.become_node()
    is_done = f"ls /var/lib/kvshim/backups/recover-*/raft.db && {CLIENT} get /mine | grep -q value"
    return Procedure("kvshim restore --in-place", "kvshim disable --now kvshim", is_done)


def join(server):
    """As a server whose cluster was restored elsewhere. Its own member has no quorum."""
    server.become_node()
    old = re.search("Cluster ([0-9a-f]+),", server.status())[1]
    server.run("systemctl stop kvshim")
    command = f"{server.start_other()} --replace-cluster={old} --yes"
    is_done = "ls /var/lib/kvshim/backups/recover-*/raft.db && kvshim status | grep -q other"
    return Procedure(command, "kvshim disable --now kvshim", is_done)


@pytest.fixture
def server(tmp_path):
    with booted(tmp_path) as container:
        yield Server(container)


def assert_finished(server, procedure):
    server.run(procedure.is_done)
    states = server.run("systemctl is-enabled k3s kvshim")
    assert states.split() == ["enabled"] * 2
    wait_until(lambda: server.run("systemctl is-active k3s || true") == "active", 30)
    assert "[unfinished]" not in server.status()
    server.run("test ! -e /etc/kvshim/unfinished -a ! -e /etc/kvshim/restore.unfinished")


def settled(state):
    """K3s keeps restarting while its store is stopped."""
    return state.replace("activating", "active")


@pytest.mark.parametrize("interruption", ["hang-up", "unread", "Ctrl-C", "exception", "kill"])
@pytest.mark.parametrize("prepare", [setup, move, restore, join])
def test_interrupted_procedure(server, prepare, interruption):
    procedure, go = prepare(server), server.units / "go"
    before = settled(server.run(STATE))
    server.run(f"echo '{procedure.pause}' > /run/pause")

    with server.type(procedure.command) as terminal:
        terminal.wait_for((server.units / "paused").exists)
        assert says(server.status(), wording("procedure.still_running"))
        match interruption:
            case "hang-up":
                terminal.hang_up()
            case "unread":
                terminal.stop_reading()
            case "Ctrl-C":
                terminal.press("\x03")
                assert terminal.exit_code() == 130
            case "kill":
                server.run("kill -KILL $(cat /run/units/paused)")
        # No caller expects output that is not UTF-8.
        (draft := go.with_suffix(".new")).write_bytes(b"\xff" * (interruption == "exception"))
        draft.rename(go)
        server.wait_until_idle()

        if interruption in ("hang-up", "unread"):
            assert_finished(server, procedure)
            said = server.run("cat /run/kvshim.out")
            assert re.search(r"(?m)^(OK|WARNING).*(\nThe way back(?s:.*))?\s*\Z", said)
            if interruption == "unread":
                terminal.read_again()
                terminal.wait_for(lambda: said.splitlines()[-1] in terminal.shown)
        elif interruption == "kill":
            said = server.status()
            assert says(said, wording("procedure.unfinished"))
            step, _give_up = steps_in(said)
            assert bool(step.command) == (prepare is not join)
            with server.type(step.command or procedure.command) as again:
                again.press("yes\n")
                assert again.exit_code() in (0, 5), again.shown
            assert_finished(server, procedure)
        else:
            assert terminal.exit_code() == (1 if interruption == "exception" else 130)
            wait_until(lambda: settled(server.run(STATE)) == before, 60, lambda: server.run(STATE))
            assert not says(terminal.shown + server.status(), wording("procedure.unfinished"))


def test_move_after_plain_su_makes_its_user_and_settings_that_all_users_can_read(server):
    server.run("sed -i /^kvshim:/d /etc/passwd /etc/group")
    server.run(move(server).command)
    modes = server.run(f"stat -c %a {DROP_IN} {Path(DROP_IN).parent} /etc/rancher/k3s")
    assert modes.split() == ["644", "755", "755"]


def test_machine_without_useradd_is_refused_before_k3s_is_stopped(server):
    command = move(server).command
    server.run("sed -i /^kvshim:/d /etc/passwd; mount --bind /dev/null /usr/sbin/useradd")
    before = server.container.show("MainPID", "k3s")
    assert says(server.run(f"! {command} 2>&1"), wording("procedure.no_useradd"))
    assert server.container.show("MainPID", "k3s") == before


def test_restore_waits_for_a_k3s_that_had_crashed(server):
    """systemd keeps the count of restarts for as long as another unit names K3s."""
    server.become_node()
    server.run("systemd-run --property=After=k3s.service sleep infinity; systemctl stop kvshim")
    wait_until(lambda: int(server.container.show("NRestarts", "k3s")) >= 3, 90)
    assert "\nOK" in server.run("kvshim restore --in-place")


def test_k3s_that_fails_after_a_restore_shows_its_cause_and_status_warns(server):
    server.become_node()
    server.run("echo 'encrypted with different token' > /run/k3s-fails")
    began = time.monotonic()
    said = server.run("kvshim restore --in-place 2>&1 || echo code $?")
    assert time.monotonic() - began < 120
    assert 'level=fatal msg="encrypted with different token"' in said
    assert says(said, wording("procedure.k3s_not_ready"))
    assert said.endswith("code 5")

    step, _give_up = steps_in(server.status())
    server.run(f"rm /run/k3s-fails; {step.command}")
    server.run("systemctl is-active k3s; kvshim status --check")


def test_interrupted_restore_on_a_bare_machine_is_not_repeated_once_it_serves(server):
    server.become_node()
    server.run("systemctl disable --now k3s kvshim; rm -r /etc/default/kvshim /var/lib/kvshim/*")
    server.run("echo 'k3s reset-failed k3s' > /run/pause")
    backups = "/var/backups/kvshim"
    command = f"kvshim restore --in-place --from {backups} -- --backup-to={backups}"
    with server.type(command) as terminal:
        terminal.wait_for((server.units / "paused").exists)
        terminal.press("\x03")
        assert terminal.exit_code() == 130
    assert steps_in(server.status())[0].command == "kvshim setup"
    server.run("kvshim setup; systemctl is-active k3s; kvshim status --check")


def test_killed_move_keeps_the_destination_that_was_typed(server):
    """The terminal is of another mount namespace, and shows the new key."""
    server.run("mkdir /var/nas; mount -t tmpfs nas /var/nas")
    server.run(f"echo '{move(server).pause}' > /run/pause")
    with server.type("kvshim setup") as terminal:
        terminal.press("yes\n/var/nas/kvshim\nyes\n\n\n")
        terminal.wait_for((server.units / "paused").exists)
        assert "AGE-SECRET-KEY" in terminal.shown
        server.run("kill -KILL $(cat /run/units/paused); touch /run/units/go")
    server.run("! grep -q AGE-SECRET-KEY /run/kvshim.out")
    assert "--backup-to=/var/nas/kvshim" in steps_in(server.status())[0].command
