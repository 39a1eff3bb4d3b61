"""A machine: a container that boots systemd from a loop disk of its own."""

import fcntl
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import psutil

from conformance.real_cluster import cgroups, host
from conformance.real_cluster.blocks import block
from conformance.real_cluster.network import NUMBERS, OUTSIDE, Network, address_of, pods_of
from conformance.real_cluster.releases import Release
from kvshim import __version__
from tests.support.waiting import wait_until
from tests.system.real_cuts.disk import FS_IOC_SHUTDOWN, NO_LOG_FLUSH

BOOT = Path(__file__).with_name("boot.sh")
CONTROL_PLANES = (1, 2, 3, 4)
"""The nodes that may have an API server."""

LOOP_MAJOR = 7
OUTPUT_CHARACTERS_MAX = 4000
SHELL = (
    *("HOME=/root", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"),
    *("env", "--chdir=/root", "bash", "-e", "-o", "pipefail", "-c"),
)


class CommandFailed(AssertionError):
    """`code` is the exit code, or None if the time ran out. `output` is stdout, then stderr."""

    def __init__(self, node: str, script: str, code: int | None, output: str) -> None:
        how = "timed out" if code is None else f"exited with {code}"
        super().__init__(f"on {node}, this {how}:\n{script}\n\n{output[-OUTPUT_CHARACTERS_MAX:]}")
        self.code, self.output = code, output


class Node:
    def __init__(self, number: int, lab_folder: Path, network: Network) -> None:
        self.number, self.name, self.address = number, f"node-{number}", address_of(number)
        self.folder = lab_folder / self.name
        self.disk = self.folder / "disk"
        self.expected_tracebacks = 0
        self._network = network
        self._process: subprocess.Popen | None = None
        self._init: int | None = None
        self._cgroups: list[Path] = []
        (self.folder / "root").mkdir(parents=True)
        self._write_settings()

    def __repr__(self) -> str:
        return self.name

    # -- Commands and files

    def run(self, script: str, seconds: float = 300, input: str | None = None) -> str:
        """Run a script as root in /root, and return its stdout. Raises `CommandFailed`."""
        __tracebackhide__ = True
        code, printed, errors = self._execute(script, seconds, input)
        if code != 0:
            raise CommandFailed(self.name, script, code, printed + errors)
        return printed

    def follow(
        self, name: str, values: Mapping[str, str] | None = None, seconds: float = 900
    ) -> str:
        """Run a block of the manual."""
        __tracebackhide__ = True
        return self.run(block(name, values), seconds)

    def paste(self, command: str, seconds: float = 900) -> str:
        """Run a command on a terminal, and answer yes if it asks."""
        __tracebackhide__ = True
        on_terminal = f"SHELL=/bin/bash script -qec {shlex.quote(command)} /dev/null"
        return self.run(on_terminal, seconds, input="yes\n").replace("\r", "")

    def start(self, script: str, **options) -> subprocess.Popen:
        """Start a script as root, and do not wait for it. It ends with the node at the latest."""
        return subprocess.Popen([*self._enter(), script], **options, start_new_session=True)

    def in_network(self, *command: str) -> None:
        """Run a program of the host in this machine's network namespace."""
        host.run("nsenter", f"--target={self._running()}", "--net", *command)

    def succeeds(self, script: str) -> bool:
        return self._execute(script, 60, None)[0] == 0

    def wait(self, script: str, seconds: float = 180) -> str:
        """Run a script until it succeeds, and return its stdout."""
        __tracebackhide__ = True
        return wait_until(
            lambda: [self.run(script, min(seconds, 60))], seconds, ignoring=CommandFailed, every=2
        )[0]

    def path(self, path: str) -> Path:
        """Where the host finds a file of the running node. It must not be an absolute link."""
        return Path(f"/proc/{self._running()}/root", Path("/root", path).relative_to("/"))

    def host_pid_of(self, service: str) -> int | None:
        """The host's number for the main process of a service; None if it does not run."""
        inner = self.run(f"systemctl show --value --property=MainPID {service}").strip()
        for child in psutil.Process(self._running()).children():
            with suppress(OSError):
                status = Path(f"/proc/{child.pid}/status").read_text()
                if re.search(rf"(?m)^NSpid:.*\s{inner}$", status):
                    return child.pid
        return None

    def read(self, path: str) -> str:
        return self.run(f"cat {shlex.quote(path)}")

    def write(self, path: str, text: str) -> None:
        self.run(f"cat > {shlex.quote(path)}", input=text)

    def copy_in(self, source: Path, folder: str = "/root") -> None:
        shutil.copy(source, self.path(folder))

    def receive(self, release: Release) -> None:
        """Put a release's image and package into /root, in place of any others."""
        self.run("rm -f kvshim_*.oci.tar kvshim_*.deb")
        for file in release.files:
            self.copy_in(file)

    def import_image(self, release: Release) -> None:
        self.receive(release)
        self.follow("kubeadm-import-image", {__version__: release.version})

    # -- Power

    @property
    def is_on(self) -> bool:
        return self._init is not None

    def boot(self) -> None:
        assert self._process is None, f"{self.name} is running"
        lab = self.folder.parent
        self._cgroups = cgroups.create(f"{lab.name}-{self.name}")
        (self.folder / "cgroups").write_text("".join(f"{group}\n" for group in self._cgroups))
        unshare = ["unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--kill-child"]
        script = ["bash", BOOT, self.folder, lab / "shared", self._network.namespace]
        with (self.folder / "console").open("a") as console:
            self._process = self._network.spawn(*unshare, *script, stdout=console, stderr=console)
        self._init = wait_until(self._find_systemd, 120, every=0.2)
        by_hand = self.folder / "run"
        by_hand.write_text(f'#!/bin/sh\nexec {shlex.join(self._enter())} "$*"\n')
        by_hand.chmod(0o700)
        self.wait("state=$(systemctl is-system-running || :); [[ $state =~ running|degraded ]]")

    def reboot(self) -> None:
        self._execute("systemctl reboot", 60, None)  # the shutdown may kill the command
        self.await_shutdown()
        self.boot()

    def power_off(self) -> None:
        self._execute("systemctl poweroff", 60, None)
        self.await_shutdown()

    def await_shutdown(self) -> None:
        self._process.wait(300)
        self.kill()

    def killed_since(self, since: float) -> set[str]:
        """The names of the processes that systemd killed because they did not stop in time.

        The time of a shutdown does not show this: on cgroup v1, a container's systemd is not told
        that a pod has ended, and waits three minutes.
        """
        journal = self.run(f"journalctl -q --since=@{int(since)} -t systemd")
        return set(re.findall(r"Killing process \d+ \((.+?)\)", journal))

    def cut_power(self) -> None:
        """The cable goes dead, the file system loses what was not synced, and all processes end."""
        root = os.open(self.path("/"), os.O_RDONLY)
        try:
            assert os.major(os.fstat(root).st_dev) == LOOP_MAJOR, "this is not a node's disk"
            self._network.ip(f"link set {self.name} down")
            fcntl.ioctl(root, FS_IOC_SHUTDOWN, NO_LOG_FLUSH)
        finally:
            os.close(root)
        self.kill()

    def kill(self) -> None:
        """End all processes, and release the cable, the cgroups and the disk, which is synced."""
        self._init = None
        (self.folder / "run").unlink(missing_ok=True)
        if self._process is not None:
            self._process.kill()  # and so its child, and with that the whole pid namespace
            self._process.wait()
        cgroups.remove(self._cgroups)
        if self._process is not None:
            with suppress(AssertionError):  # the kernel may have been quicker
                self._network.ip(f"link delete {self.name}")
            wait_until(lambda: not host.run("losetup", "--associated", self.disk), 120, every=0.2)
        self._process, self._cgroups = None, []

    def save_logs(self, into: Path) -> None:
        """Copy the journal, the pods' logs and the commands that ran. The node must be off."""
        into.mkdir(parents=True)
        for name in ("console", "commands"):
            with suppress(FileNotFoundError):
                shutil.copy(self.folder / name, into)
        script = """mount -o loop disk root && {
            chroot root journalctl -q -o short-iso-precise -D /var/log/journal >"$0/journal"
            cp -r root/var/log/pods "$0"; }"""
        command = ["unshare", "--mount", "sh", "-c", script, into]
        subprocess.run(command, cwd=self.folder, capture_output=True, timeout=120, check=False)

    # -- Details

    def _running(self) -> int:
        if self._init is None:
            raise RuntimeError(f"{self.name} is off")
        return self._init

    def _enter(self) -> list[str]:
        has_kubeadm = self.path("/usr/bin/kubeadm").exists()
        variables = ["KUBECONFIG=/etc/kubernetes/admin.conf"] if has_kubeadm else []
        return ["nsenter", "--all", f"--target={self._running()}", "env", "-i", *variables, *SHELL]

    def _find_systemd(self) -> int | None:
        """Its pid. Before systemd runs, the node's root is still the host's."""
        assert self._process.poll() is None, (self.folder / "console").read_text()
        pid = self._process.pid
        child = Path(f"/proc/{pid}/task/{pid}/children").read_text().strip()
        started = child and Path(f"/proc/{child}/comm").read_text() == "systemd\n"
        return int(child) if started else None

    def _execute(self, script: str, seconds: float, input: str | None):
        """Output goes to files: a process that the script leaves behind would hold a pipe open."""
        with tempfile.TemporaryFile() as stdout, tempfile.TemporaryFile() as stderr:
            pipes = {"stdin": subprocess.PIPE, "stdout": stdout, "stderr": stderr}
            process = self.start(script, **pipes)
            try:
                with suppress(subprocess.TimeoutExpired):
                    process.communicate((input or "").encode(), seconds)
            finally:
                if (code := process.poll()) is None:
                    os.killpg(process.pid, signal.SIGKILL)
                    process.wait()
            stdout.seek(0), stderr.seek(0)
            printed, errors = (file.read().decode(errors="replace") for file in (stdout, stderr))
        with (self.folder / "commands").open("a") as log:
            shown = (text[-OUTPUT_CHARACTERS_MAX:] for text in (printed, errors))
            print(f"$ {script.strip()}\n", *shown, f"[exit {code}]", sep="", file=log)
        return code, printed, errors

    def _write_settings(self) -> None:
        """What boot.sh applies. The name `cp` stands for a load balancer: clients try each."""
        others = [number for number in NUMBERS if number != self.number]
        hosts = ["127.0.0.1 localhost"]
        hosts += [f"{address_of(number)} node-{number}" for number in NUMBERS]
        nearest_first = sorted(CONTROL_PLANES, key=lambda number: number != self.number)
        hosts += [f"{address_of(number)} cp" for number in nearest_first]
        network = [
            "link set lo up",
            f"link set eth0 address 02:00:00:00:00:0{self.number} up",
            f"address add {self.address}/24 dev eth0",
            f"route add default via {OUTSIDE}",  # which leads nowhere
            *(f"route add {pods_of(number)} via {address_of(number)}" for number in others),
        ]
        addresses = {"type": "host-local", "subnet": pods_of(self.number), "dataDir": "/run/cni"}
        bridge = {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True}
        pods = {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge | {"ipam": addresses}]}
        for name, lines in {
            "network": network,
            "etc/hostname": [self.name],
            "etc/hosts": hosts,
            "etc/cni/net.d/10-pods.conflist": [json.dumps(pods)],
        }.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text("\n".join(lines) + "\n")
