"""A container with a real systemd, which knows only the units that a test gives it."""

import os
import re
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

from conformance.real_cluster import cgroups
from kvshim.base.launch import UNIT
from tests.support.datastore import ETCDCTL, REPOSITORY
from tests.support.debian import succeed
from tests.support.messages import without_progress
from tests.support.program import KVSHIM
from tests.support.terminal import paste
from tests.support.waiting import wait_until

BOOT = Path(__file__).with_name("boot_systemd.sh")
IN_NAMESPACES = """
while read -r group; do echo 0 >"$group/cgroup.procs"; done <"$1/cgroups"
exec setpriv --pdeathsig=KILL \
  unshare --cgroup --pid --mount --net --uts --ipc --kill-child bash "$0" "$@"
"""
VISIBLE = (str(REPOSITORY), sys.base_prefix, str(KVSHIM.parents[1]))
FROM_THE_CHECKOUT = f"""
[Service]
User=nobody
ExecStart=
ExecStart={KVSHIM}
ProtectHome=tmpfs
BindReadOnlyPaths={" ".join(VISIBLE)}
StandardOutput=append:/run/units/log
"""
OWN_ETC = f"""
mkdir -p /run/etc/systemd/system /run/units/{UNIT}.d /var/lib
cp -a /etc/passwd /etc/group /etc/nsswitch.conf /etc/login.defs /etc/ld.so.cache /run/etc
mount --bind /run/etc /etc; mount --bind /run/units /etc/systemd/system
printf '[Service]\\nStandardOutput=append:/run/units/log\\n' >/run/units/{UNIT}.d/log.conf
"""
JOURNAL = {
    "systemd-journald.socket": """
        [Unit]
        DefaultDependencies=no
        [Socket]
        ListenDatagram=/run/systemd/journal/socket
        ListenStream=/run/systemd/journal/stdout
        SocketMode=0666
        PassCredentials=yes
    """,
    "systemd-journald.service": """
        [Unit]
        DefaultDependencies=no
        Requires=systemd-journald.socket
        [Service]
        Type=notify
        ExecStart=/lib/systemd/systemd-journald
        StandardOutput=null
    """,
}

WITH_JOURNAL = f"""
rm /run/units/{UNIT}.d/log.conf; printf '%032d\\n' 1 >/etc/machine-id
systemctl daemon-reload; systemctl start systemd-journald; systemctl daemon-reexec
"""


class Container:
    def __init__(self, units: Path, pid: str) -> None:
        self.units = units
        self.enter = ("nsenter", "--all", f"--target={pid}")

    def run(self, script: str) -> str:
        return without_progress(succeed(*self.enter, "sh", "-ec", script)).strip()

    def paste(self, command: str) -> str:
        """Run a printed command on a terminal."""
        path = os.pathsep.join((str(KVSHIM.parent), str(ETCDCTL.parent), os.environ["PATH"]))
        return paste(command, prefix=self.enter, env={"PATH": path}).stdout

    def prepare_for_install(self) -> None:
        """Give it a journal, and an /etc in which the service can be installed."""
        for name, unit in JOURNAL.items():
            (self.units / name).write_text(re.sub(r"(?m)^ +", "", unit))
        self.run(OWN_ETC + WITH_JOURNAL)

    def show(self, name: str, unit: str = UNIT) -> str:
        return self.run(f"systemctl show --value --property={name} {unit}")

    def restart(self, unit: str, settings: str = "") -> None:
        """As the package does at an upgrade."""
        (self.units / UNIT).write_text(unit + FROM_THE_CHECKOUT + settings)
        self.run(f"systemctl daemon-reload; systemctl restart {UNIT} || ! cat /run/units/log")


@contextmanager
def booted(tmp_path):
    (units := tmp_path / "units").mkdir()
    (units / "sysinit.target").write_text("[Unit]\n")
    with ExitStack() as stack:
        groups = cgroups.create(f"kvshim-unit-{os.getpid()}")
        stack.callback(cgroups.remove, groups)
        (tmp_path / "cgroups").write_text("".join(f"{group}\n" for group in groups))
        command = ["sh", "-ec", IN_NAMESPACES, BOOT, tmp_path, *VISIBLE]
        process = stack.enter_context(subprocess.Popen(command, start_new_session=True))
        stack.callback(process.kill)
        children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
        pid = wait_until(lambda: children.read_text().strip())
        # Until the root has changed, systemctl would reach this machine's own systemd.
        wait_until(lambda: Path(f"/proc/{pid}/comm").read_text() == "systemd\n", 60)
        wait_until(Path(f"/proc/{pid}/root/run/systemd/private").exists, 60)
        yield Container(units, pid)
