"""A real node may not use its backup folder. Its advice is run as printed, and must cure that."""

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from kvshim.backup.destination.folder import ID_NAME
from tests.support.datastore import REPOSITORY, Datastore, Kind
from tests.support.messages import says, wording
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

OWN_UID, OTHER_UID = 20_000 + os.getpid() % 30_000, 59_000
"""`usermod` refuses a uid that has a process, so parallel tests need different ones."""
AS_KVSHIM = (
    "setpriv",
    "--reuid=kvshim",
    f"--regid={OWN_UID}",
    "--clear-groups",
    "--pdeathsig=keep",
)

# Users and their files exist only in this mount namespace. The overlays also let them reach kvshim.
MACHINE = f"""set -e
mount -t tmpfs tmpfs layers
mount -t tmpfs tmpfs /var/log
for folder in /etc "$@"; do
    mkdir -p -m 755 "layers/$folder/.upper" "layers/$folder/.work"
    mount -t overlay overlay "$folder" \\
        -o "lowerdir=$folder,upperdir=layers/$folder/.upper,workdir=layers/$folder/.work"
done
sed -i /^kvshim:/d /etc/passwd /etc/shadow
useradd --no-user-group --no-create-home --uid {OWN_UID} kvshim
install -d -m 755 /etc/kvshim
install -m 600 -o kvshim /dev/null /etc/kvshim/notify.urls
install -m 600 /dev/null /etc/kvshim/of-root
install -d -m 700 -o kvshim node/data
echo ready
exec cat
"""


class Site:
    """A machine whose node runs as the user kvshim, and sends backups to `folder`."""

    def __init__(self, directory: Path, pid: int) -> None:
        self.folder = directory / "the share" / "kvshim"
        self._enter = ("nsenter", f"--target={pid}", "--mount", f"--wd={directory}")
        self.node = Datastore(Kind.KVSHIM, directory / "node", [f"--backup-to={self.folder}"])
        self.node.launcher = (*self._enter, *AS_KVSHIM)
        self.run("mkdir -m 755 'the share' 'the share/kvshim'")

    def run(self, command: str) -> str:
        """Run a command as root. The node's process stands in for the service."""
        match command.split():
            case ["systemctl", "stop", "kvshim"]:
                self.node.stop()
            case ["systemctl", "start", "kvshim"]:
                self.node.start()
            case _:
                return subprocess.check_output([*self._enter, "sh", "-c", command], text=True)
        return ""

    def kvshim(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = [KVSHIM, *words, f"--data-dir={self.node.data_dir}"]
        return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)

    def give_to_another_member(self) -> None:
        (self.folder / ID_NAME).write_text("0123\n")
        (self.folder / ID_NAME).chmod(0o600)
        (self.folder / f"{7:016x}").mkdir(mode=0o700)
        self.run(f"chown -R {OTHER_UID} 'the share/kvshim'")

    def refusal(self) -> str:
        done = self.kvshim("backup", "now")
        assert done.returncode == 1, done
        return done.stderr

    def follow(self, advice: str) -> None:
        for command in re.findall("`(.+?)`", advice):
            self.run(command)
        done = self.kvshim("backup", "now")
        assert done.returncode == 0, (advice, done)


@pytest.fixture
def site():
    links = [Path(sys.executable)]
    while links[-1].is_symlink():
        links.append(links[-1].parent / links[-1].readlink())
    needed = (REPOSITORY, KVSHIM.resolve(), *links, links[-1].resolve())
    closed = {up for path in needed for up in path.parents if not up.stat().st_mode & 0o001}
    with tempfile.TemporaryDirectory() as name:  # only root can enter `tmp_path`
        directory = Path(name)
        for folder in (directory, directory / "layers", directory / "node"):
            folder.mkdir(exist_ok=True)
            folder.chmod(0o755)
        command = ["unshare", "--mount", "sh", "-c", MACHINE, "sh", *sorted(closed)]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(command, cwd=directory, **pipes) as machine:
            assert machine.stdout.readline() == b"ready\n"
            yield Site(directory, machine.pid)


@pytest.mark.parametrize("mode", [0o755, 0o700])
def test_folder_of_root_names_its_chown_in_status_and_the_log(site, mode):
    site.folder.chmod(mode)
    cure = wording("backup_access.chown") + f"…`chown {OWN_UID} '{site.folder}'`"

    def status_has_cure():
        causes = json.loads(site.kvshim("status", "-o", "json").stdout)["causes"]
        return any(each["code"] == "backup-failing" and says(each["text"], cure) for each in causes)

    with site.node:
        advice = site.refusal()
        assert says(advice, cure)
        wait_until(status_has_cure, 60, site.node.tail, every=0.5)
        assert says(site.node.log.read_text(), cure)
        site.follow(advice)


@pytest.mark.parametrize(
    "mistake",
    [
        "chown -R root 'the share/kvshim'",
        "chown root 'the share/kvshim'/*/",
        "chmod 700 'the share'",
        "chmod 0 'the share/kvshim'",
    ],
)
def test_folder_that_has_worked_names_its_cure_and_spares_other_files(site, mistake):
    site.run("chown kvshim 'the share/kvshim'")
    (site.folder / "photos").mkdir()
    with site.node:
        site.follow("")
        site.run(mistake)
        site.follow(site.refusal())
    assert (site.folder / "photos").stat().st_uid == 0


def test_folder_that_is_closed_at_a_restart_names_its_cure(site):
    site.run("chown kvshim 'the share/kvshim'")
    with site.node:
        site.follow("")
    site.run("chown root 'the share/kvshim' && chmod 700 'the share/kvshim'")
    with site.node:
        site.follow(site.refusal())


@pytest.mark.parametrize("mode", [0o777, 0o700])
def test_share_of_another_uid_names_both_and_the_commands_to_take_it(site, mode):
    site.give_to_another_member()
    site.folder.chmod(mode)
    with site.node:
        advice = site.refusal()
        assert says(advice, wording("backup_access.owner", owner=OTHER_UID, uid=OWN_UID))
        assert says(advice, wording("backup_access.map_users"))
        site.follow(advice)
    owners = site.run("id -u kvshim; stat -c %u /etc/kvshim/notify.urls /etc/kvshim/of-root")
    assert owners.split() == [str(OTHER_UID), str(OTHER_UID), "0"]
    assert (site.folder / ID_NAME).stat().st_uid == OTHER_UID


def test_uid_of_the_share_that_is_taken_here_is_replaced_by_a_free_one(site):
    site.give_to_another_member()
    site.run(f"useradd --no-user-group --no-create-home --uid {OTHER_UID} somebody")
    with site.node:
        advice = site.refusal()
        assert says(advice, wording("backup_access.uid_taken", owner=OTHER_UID))
        site.follow(advice)
    assert int(site.run("id -u kvshim")) not in (OWN_UID, OTHER_UID)


def test_container_is_not_advised_to_change_its_users(site):
    site.give_to_another_member()
    site.node.launcher = (*site.node.launcher[:4], "unshare", "--pid", "--kill-child", *AS_KVSHIM)
    site.node.start()
    try:
        advice = site.refusal()
    finally:
        site.node.kill()
    assert says(advice, wording("backup_access.run_as", owner=OTHER_UID))
    assert "`" not in advice


def test_command_that_reads_backups_is_not_advised_to_take_them_from_the_node(site):
    site.give_to_another_member()
    site.folder.chmod(0o700)
    command = [*site.node.launcher, KVSHIM, "backup", "list", site.folder]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1
    assert str(site.folder) in done.stderr
    assert not re.search("chown|usermod", done.stderr)
