"""The unit under a real systemd, in a container that may not raise its processes' priorities."""

import os
import re
import sys
from pathlib import Path

import pytest

from kvshim.base.launch import UNIT
from kvshim.machine.services import service
from tests.support.datastore import ETCDCTL, REPOSITORY
from tests.support.debian import succeed
from tests.support.hung_share import BINDFS, needs_share
from tests.support.messages import says, wording
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES
from tests.support.program import KVSHIM
from tests.support.terminal import command_in, steps_in
from tests.support.waiting import wait_until
from tests.system.deploy.systemd_container import OWN_ETC, VISIBLE, Container, booted

pytestmark = [
    pytest.mark.nightly(part="packages"),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]

SOURCE = f"deploy/systemd/{UNIT}"
SPIN = """
Type=exec
Restart=no
RuntimeMaxSec=60
ExecStart=
ExecStart=taskset -c {cpu} sh -c 'while :; do :; done'
"""
SCATTERED_WRITES = """
import base64, json, os, re, time
from urllib.request import urlopen

def call(name, **body):
    return json.load(urlopen(f"http://127.0.0.1:2379/v3/kv/{name}", json.dumps(body).encode()))

def checkpoints():
    page = urlopen("http://127.0.0.1:2379/metrics").read().decode()
    return re.search("kvshim_checkpoint_duration_seconds_count (.*)", page)[1]

for step in (1, 2, 2):  # the last round fills the gaps that the second has left
    for key in range(1000, 1400, step):
        answer = call("put", key=str(key), value=base64.b64encode(os.urandom(4000)).decode())
    call("compaction", revision=answer["header"]["revision"], physical=True)
    before = checkpoints()
    while checkpoints() == before:
        time.sleep(0.5)
"""
INSTALL = f"{KVSHIM} install-service"
CALL = """
from urllib.request import urlopen
print(urlopen("http://127.0.0.1:2379/v3/kv/%s", b"{\\"key\\": \\"kept\\"}").read())
"""


class ContainerShare:
    """As `hung_share.Share`, but mounted in the container, whose end ends all hangs."""

    PATH, SERVER = "/var/mnt/nas", "/var/server"

    def __init__(self, container: Container) -> None:
        self._run, self._daemon = container.run, ""
        self._run(f"mknod /dev/fuse c 10 229; mkdir -p {self.PATH}")
        self._run(f"install -d -o nobody {self.SERVER} {self.SERVER}/kvshim")

    def mount(self) -> None:
        command = " ".join((*BINDFS, self.SERVER, self.PATH))
        self._daemon = self._run(f"{command} >/dev/null 2>&1 & echo $!")
        wait_until(lambda: self.PATH in self._run("cat /proc/mounts"), 30)

    def mount_afresh(self) -> None:
        self._run(f"umount --lazy --no-canonicalize {self.PATH}")
        self.mount()

    def hang(self) -> None:
        self._run(f"kill -STOP {self._daemon}")


@pytest.fixture
def container(tmp_path):
    with booted(tmp_path) as running:
        yield running


@pytest.fixture
def unit():
    return (REPOSITORY / SOURCE).read_text()


def test_unit_replaces_that_of_the_last_release_and_back(container, unit):
    released = succeed("git", "show", f"{RELEASES[PREVIOUS_RELEASE]}:{SOURCE}", cwd=REPOSITORY)
    container.restart(released)
    for each in (unit, released):
        before = container.show("MainPID")
        container.restart(each)
        container.run(f"test ! -e /proc/{before}; {KVSHIM} status --data-dir=/var/lib/kvshim")


def test_wait_outlasts_a_pending_restart_and_names_a_failed_start(container, unit):
    wait = f"{KVSHIM} status --wait --data-dir=/var/lib/kvshim"
    container.restart(unit, "ExecStop=sleep 5\n")  # the old process still serves meanwhile
    before = container.show("MainPID")
    said = container.run(f"systemctl try-restart --no-block {UNIT}; {wait}")
    assert said.startswith("OK: ")
    assert container.show("MainPID") not in ("0", before)

    (container.units / UNIT).write_text(
        f"{(container.units / UNIT).read_text()}Environment=ETCD_QUOTA_BACKEND_BYTES=much\n"
    )
    container.run(f"systemctl daemon-reload; systemctl try-restart --no-block {UNIT}")
    said = container.run(f"{wait} --timeout=15s 2>&1 && exit 1 || test $? = 1")
    assert "journalctl -u kvshim" in said  # the container has no journal to quote


def test_sandbox_lets_a_child_give_up_its_protection(container, unit):
    container.restart(
        unit, "ExecStartPre=choom -n 1000 -- renice -n 19 0\nExecStartPre=ionice -c 3 true\n"
    )
    assert (container.show("OOMScoreAdjust"), container.show("OOMPolicy")) == ("-997", "continue")


def test_service_gets_more_cpu_than_all_pods_and_than_all_other_services(container, unit):
    spin = SPIN.format(cpu=min(os.sched_getaffinity(0)))
    neighbours = ("kubepods", "system")
    for name in neighbours:
        (container.units / f"{name}.slice").write_text("[Slice]\nCPUWeight=100\n")
        (container.units / f"{name}.service").write_text(f"[Service]\nSlice={name}.slice\n{spin}")
    container.restart(unit, spin)
    container.run(f"systemctl start {' '.join(neighbours)}")

    def seconds(name: str) -> float:
        fields = container.run(f"cat /proc/{container.show('MainPID', name)}/stat").split()
        return int(fields[13]) / os.sysconf("SC_CLK_TCK")

    before = {name: seconds(name) for name in (UNIT, *neighbours)}
    wait_until(lambda: seconds(UNIT) > before[UNIT] + 3, 50, every=0.5)
    used = {name: seconds(name) - then for name, then in before.items()}
    print(used)
    assert all(used[UNIT] > 1.5 * used[name] > 0 for name in neighbours)


def test_node_survives_a_filter_that_lacks_its_checkpoints_call(container, unit):
    """As on 32-bit ARM, where systemd's lists lack that call's name."""
    container.restart(unit, "SystemCallFilter=~sync_file_range\n")
    container.run(f"timeout 100 {sys.executable} -c '{SCATTERED_WRITES}'")
    assert (container.show("SubState"), container.show("NRestarts")) == ("running", "0")


@pytest.fixture
def share(container):
    return ContainerShare(container)


def start_with_backups(container, unit, folder, override=""):
    drop_in = "".join(service._drop_in_sections(service.SERVICE_DATA_DIR, service.USER, folder))
    settings = f"Environment=KVSHIM_BACKUP_TO={folder}\nTimeoutStartSec=40\n"
    container.restart(unit + drop_in + override, settings)


def back_up(container, folder):
    """The running process must do it, and the backup must arrive on the share's server."""
    now = f"timeout 30 {KVSHIM} backup now --data-dir=/var/lib/kvshim >>/run/units/log 2>&1"
    log = container.units / "log"
    wait_until(lambda: container.run(f"{now} || echo failed") == "", 50, log.read_text)
    on_server = folder.replace(ContainerShare.PATH, ContainerShare.SERVER)
    container.run(f"{KVSHIM} backup verify {on_server}")
    assert container.show("NRestarts") == "0"


@needs_share
@pytest.mark.parametrize("subfolder", ["", "/kvshim"])
def test_service_starts_on_a_hung_share(container, unit, share, subfolder):
    share.mount()
    share.hang()
    start_with_backups(container, unit, share.PATH + subfolder)
    share.mount_afresh()
    back_up(container, share.PATH + subfolder)


@needs_share
def test_service_uses_a_share_that_is_mounted_afresh(container, unit, share):
    share.mount()
    start_with_backups(container, unit, folder := f"{share.PATH}/kvshim")
    back_up(container, folder)
    share.hang()
    share.mount_afresh()
    back_up(container, folder)


@needs_share
def test_service_uses_a_share_that_is_mounted_after_its_start(container, unit, share):
    start_with_backups(container, unit, folder := f"{share.PATH}/kvshim")
    share.mount()
    back_up(container, folder)


@needs_share
def test_manuals_stricter_sandbox_survives_a_hung_share(container, unit, share):
    advice = "[Service]\nProtectSystem=strict\nReadWritePaths=/mnt\n"
    assert advice in (REPOSITORY / "docs/deploying.md").read_text()
    folder, override = f"{share.PATH}/kvshim", advice.replace("/mnt", "/var/mnt")
    share.mount()
    start_with_backups(container, unit, folder, override)
    back_up(container, folder)
    container.run(f"test ! -w /proc/{container.show('MainPID')}/root/var; systemctl stop {UNIT}")
    share.hang()
    start_with_backups(container, unit, folder, override)
    share.mount_afresh()
    back_up(container, folder)


def test_sandbox_lets_the_spawner_drop_the_nodes_descriptors(container, unit):
    container.restart(unit)
    tables = f"/proc/{container.show('MainPID')}/task/*/fd"
    sizes = container.run(f"for table in {tables}; do ls $table | wc -l; done").split()
    assert sizes.count("1") == 1


@pytest.fixture
def installed(container):
    """A stopped service from `install-service`, with one key, and an empty disk at /var/disk."""
    if any(service.is_hidden(Path(path)) for path in VISIBLE):
        pytest.skip("needs a checkout and a Python outside /home, /root and /tmp")
    container.run(f"{OWN_ETC}{INSTALL}; {sys.executable} -c '{CALL % 'put'}'")
    container.run(f"systemctl stop {UNIT}; mkdir /var/device /var/disk")
    container.run("mount --bind /var/device /var/disk")
    return container


def move_and_link(container, target):
    container.run(f"mkdir -p {target}; mv /var/lib/kvshim/* {target}; rmdir /var/lib/kvshim")
    container.run(f"ln -s {target} /var/lib/kvshim")


def assert_has_key(container):
    assert "kept" in container.run(f"{sys.executable} -c '{CALL % 'range'}'")


def wait_for_refusal(container):
    wait_until(lambda: container.show("SubState") == "auto-restart", 60)
    assert container.show("ExecMainStatus") == "1"
    assert container.run("find /var/disk -name '*.db'") == ""


@pytest.mark.parametrize("target", ["/var/disk/kvshim", "/var/disk"])
def test_service_on_a_link_is_confined_and_waits_for_its_disk(installed, target):
    move_and_link(installed, target)
    installed.run(INSTALL)
    assert_has_key(installed)
    root = f"/proc/{installed.show('MainPID')}/root"
    installed.run(f"test -w {root}{target}; test ! -w {root}/var/lib; test ! -w {root}/var/device")

    installed.run(f"systemctl stop {UNIT}; umount /var/disk; systemctl start --no-block {UNIT}")
    wait_for_refusal(installed)
    installed.run("mount --bind /var/device /var/disk")
    wait_until(lambda: installed.show("SubState") == "running", 60)
    assert_has_key(installed)


def test_service_on_a_link_mounts_its_disk(installed):
    move_and_link(installed, "/var/disk/kvshim")
    mount = "[Mount]\nWhat=/var/device\nWhere=/var/disk\nOptions=bind\n"
    (installed.units / "var-disk.mount").write_text(mount)
    installed.run(f"{INSTALL}; systemctl stop {UNIT} var-disk.mount; test ! -e /var/disk/kvshim")
    installed.run(f"timeout 60 systemctl start {UNIT}")
    assert_has_key(installed)


def test_install_service_names_a_link_whose_disk_is_missing(installed):
    installed.run("sed -i /CLUSTER_STATE/d /etc/default/kvshim")  # as the package leaves it
    move_and_link(installed, "/var/disk/kvshim")
    said = installed.run(f"umount /var/disk; ! {INSTALL}")
    assert says(said, wording("data_dir.link_target_missing", target="/var/disk/kvshim"))
    assert installed.run("ls -A /var/disk") == ""
    installed.run(f"mount --bind /var/device /var/disk; {INSTALL}")
    assert_has_key(installed)


def test_install_service_starts_no_new_node_on_a_linked_mount_point(installed):
    installed.run("sed -i /CLUSTER_STATE/d /etc/default/kvshim")
    move_and_link(installed, "/var/disk")
    said = installed.run(f"umount /var/disk; ! {INSTALL}")
    assert says(said, wording("service.link_target_empty", option="--data-dir=/var/disk"))
    assert installed.run("ls -A /var/disk") == ""
    installed.run(f"{INSTALL} {said.split()[-1]}; {KVSHIM} status")


def test_new_node_starts_on_a_link_to_a_mounted_disk(installed):
    installed.run("rm -r /etc/default/kvshim /var/lib/kvshim; mount -t tmpfs tmpfs /var/disk")
    installed.run(f"ln -s /var/disk /var/lib/kvshim; {INSTALL}; test -e /var/disk/raft.db")


def test_install_service_names_a_link_that_the_sandbox_hides(installed):
    move_and_link(installed, "/var/tmp/kvshim")
    said = installed.run(f"! {INSTALL}")
    assert says(said, wording("service.link_target_hidden", target="/var/tmp/kvshim"))
    installed.run("mv /var/tmp/kvshim /var/disk; ln -sfn /var/disk/kvshim /var/lib/kvshim")
    installed.run(INSTALL)
    assert_has_key(installed)


def test_package_is_upgraded_while_a_links_disk_is_missing(installed):
    move_and_link(installed, "/var/disk/kvshim")
    installed.run(f"""
        umount /var/disk; mkdir /run/upper /run/work
        mount -t overlay -o lowerdir=/usr,upperdir=/run/upper,workdir=/run/work overlay /usr
        mkdir -p /usr/lib/kvshim; ln -sf {KVSHIM} /usr/bin/kvshim
        sh {REPOSITORY}/deploy/debian/postinst configure {PREVIOUS_RELEASE}
    """)
    assert installed.run("ls -A /var/disk") == ""


WRITE_UNTIL_REFUSED = """
import time
from urllib.request import urlopen

try:
    for key in range(1000, 1200):
        urlopen("http://127.0.0.1:2379/v3/kv/put", b"{\\"key\\": \\"%d\\"}" % key)
        print(key)
        time.sleep(0.05)
except OSError:
    pass
"""
LIST = """
from urllib.request import urlopen
everything = b"{\\"key\\": \\"AA==\\", \\"range_end\\": \\"AA==\\"}"
print(urlopen("http://127.0.0.1:2379/v3/kv/range", everything).read())
"""


def write_until_refused(container, command):
    """Returns the acknowledged keys; `command` runs after the first of them."""
    writes = f"{sys.executable} -uc '{WRITE_UNTIL_REFUSED}' >/run/keys"
    container.run(f"{writes} & until [ -s /run/keys ]; do sleep 0.1; done; {command}; wait")
    keys = container.run("cat /run/keys").split()
    assert 0 < len(keys) < 200
    return keys


def assert_has_keys(container, keys):
    listed = f"{sys.executable} -c '{LIST}' 2>/dev/null || true"
    found = wait_until(lambda: container.run(listed), 60, (container.units / "log").read_text)
    assert [key for key in (*keys, "kept") if f'"key":"{key}"' not in found] == []


def status_with(container, word):
    def look():
        said = container.run(f"{KVSHIM} status --data-dir=/var/lib/kvshim 2>&1 || true")
        return word in said and said

    return wait_until(look, 40, (container.units / "log").read_text, every=0.5)


@pytest.mark.skipif(not ETCDCTL.exists(), reason="needs build/etcdctl")
def test_service_keeps_the_writes_of_a_directory_that_is_moved_and_linked(installed):
    installed.run(f"systemctl start {UNIT}")
    move = "mv /var/lib/kvshim /var/disk/kvshim; ln -s /var/disk/kvshim /var/lib/kvshim"
    pid = installed.show("MainPID")  # `mv` fails if the node creates a file meanwhile
    keys = write_until_refused(installed, f"kill -STOP {pid}; {move}; kill -CONT {pid}")

    advice = status_with(installed, "[files-lost]")
    installed.run("! flock --nonblock /var/disk/kvshim/lock true")
    refusal = installed.run(f"! {KVSHIM} add-node --data-dir=/var/lib/kvshim 2>&1")
    assert says(refusal, wording("data_dir.only_status"))
    said = "".join(installed.paste(step.command) for step in steps_in(advice) if step.command)
    installed.paste(re.search(r"systemctl start \w+|kvshim install-service.*", said)[0])

    assert_has_keys(installed, keys)


def test_service_waits_under_its_old_copy_until_that_is_unmounted(installed):
    installed.run(f"systemctl start {UNIT}; cp -a /var/lib/kvshim/. /var/disk")
    files = "find /var/disk -printf '%p %C@\\n'"
    before, pid = installed.run(files), installed.show("MainPID")
    keys = write_until_refused(installed, "mount --bind /var/disk /var/lib/kvshim")

    installed.paste(command_in(status_with(installed, "umount"), "umount"))

    assert_has_keys(installed, keys)
    assert (installed.show("MainPID"), installed.show("SubState")) == (pid, "running")
    assert installed.run(files) == before


def test_service_on_an_old_image_holds_up_no_boot_and_waits_for_the_advised_command(installed):
    back_up, stop = f"{KVSHIM} backup now", f"systemctl stop {UNIT}"
    installed.run(f"{INSTALL} --backup-to=/var/backups/kvshim; {back_up}; {stop}")
    installed.run(f"cp -a /var/lib/kvshim /var/image; systemctl start {UNIT}")
    installed.run(f"{sys.executable} -c '{CALL % 'put'}'; {back_up}; {stop}")
    installed.run("rm -r /var/lib/kvshim; mv /var/image /var/lib/kvshim")

    installed.run(f"timeout 60 systemctl start {UNIT}")
    assert "kvshim status" in installed.show("StatusText")
    refusal = installed.run(f"! {INSTALL} 2>&1")
    assert says(refusal, wording("outdated.later_writes"))
    assert says(refusal, wording("data_dir.advice_start_as_printed")), "a restore has a new CA"

    installed.paste(command_in(refusal, "serve-anyway"))
    assert_has_keys(installed, [])
    assert (installed.show("NRestarts"), installed.show("StatusText")) == ("0", "serving")
