"""Debian machines with systemd on a private network, for testing installations.

Each is a systemd-nspawn container on an overlay of a shared root, which mmdebstrap builds once.
They are connected by a bridge in an isolated network namespace; clients and Ansible use its name,
`Machines.namespace`. Needs root, and the Debian packages mmdebstrap and systemd-container.
"""

import os
import shutil
import signal
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Self

from tests.support.waiting import wait_until

TOOLS = ("mmdebstrap", "systemd-nspawn", "nsenter", "ip", "ssh-keygen")
SUITE = "bookworm"
PACKAGES = "systemd-sysv,dbus,iproute2,openssh-server,ca-certificates"
SUBNET = "10.77.0"
OUTSIDE = f"{SUBNET}.254"
BOOT_SECONDS_MAX = 60.0
STOP_SECONDS_MAX = 30.0
_CGROUPS = Path("/sys/fs/cgroup")


def missing_tools() -> str:
    """Report the required tools that this system lacks, if any."""
    lacking = [tool for tool in TOOLS if shutil.which(tool) is None]
    if os.geteuid() != 0:
        lacking.append("root")
    return ", ".join(lacking)


def debian_root(root: Path) -> Path:
    """Return a minimal Debian root, built on the first call.

    Python is downloaded but not installed, so that apt can install it without a network.
    """
    if not root.exists():
        draft = root.with_suffix(".draft")
        shutil.rmtree(draft, ignore_errors=True)
        draft.parent.mkdir(parents=True, exist_ok=True)
        fetch = "apt-get update && apt-get install -y --download-only python3 python3-apt"
        run(
            *("mmdebstrap", "--quiet", "--variant=minbase", f"--include={PACKAGES}"),
            *(
                "--skip=cleanup/apt",
                f"--customize-hook=chroot $1 sh -c '{fetch}'",
                SUITE,
                str(draft),
            ),
        )
        (draft / "etc/machine-id").write_text("")
        draft.rename(root)
    return root


def run(*command: str, stdin: str = "") -> str:
    """Run a command and return its output. Raises `CommandFailed`."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode:
        raise CommandFailed(command, done.returncode, done.stdout + done.stderr)
    return done.stdout


class CommandFailed(Exception):
    """A command exited with a non-zero code."""

    def __init__(self, command: Sequence[str], code: int, said: str) -> None:
        super().__init__(f"{' '.join(command)} ended with {code}: {said.strip()}")
        self.code = code
        self.said = said


@dataclass(frozen=True, slots=True)
class Machine:
    """A running machine."""

    name: str
    address: str
    root: Path
    init: int

    def run(self, command: str) -> str:
        """Run a shell command on the machine, in a root login shell. Raises `CommandFailed`."""
        return run("nsenter", "--all", f"--target={self.init}", "sh", "-lc", command)


class Machines:
    """A set of machines. Leaving the context stops and removes them."""

    def __init__(self, directory: Path, root: Path) -> None:
        self.namespace = f"kvshim-{os.getpid()}"
        self.key = directory / "ssh-key"
        self._directory = directory
        self._root = root
        self._count = 0
        self._undo = ExitStack()

    def __enter__(self) -> Self:
        with ExitStack() as undo:
            self._undo = undo
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(self.key))
            self._open_space(self.namespace)
            self._ip("link", "add", "bridge", "type", "bridge")
            self._ip("address", "add", f"{OUTSIDE}/24", "dev", "bridge")
            self._ip("link", "set", "bridge", "up")
            self._undo = undo.pop_all()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._undo.close()

    def boot(self, *names: str) -> list[Machine]:
        """Start machines and wait until their systemd is up."""
        new = [self._start(name) for name in names]
        wait_until(
            lambda: all(_is_up(machine) for machine in new),
            BOOT_SECONDS_MAX,
            f"{names} did not boot",
            every=0.2,
        )
        return new

    def _start(self, name: str) -> Machine:
        self._count += 1
        address = f"{SUBNET}.{self._count}"
        root = self._overlay(name)
        (root / "etc/hostname").write_text(f"{name}\n")
        (root / "root/.ssh").mkdir(mode=0o700, exist_ok=True)
        shutil.copyfile(self.key.with_suffix(".pub"), root / "root/.ssh/authorized_keys")
        space = self._connect(name, address)
        cgroups = _own_cgroups(f"{self.namespace}-{name}")
        self._undo.callback(_remove_cgroups, cgroups)
        container = subprocess.Popen(
            [
                *("sh", "-c", 'for file in $0; do echo $$ >"$file"; done; exec "$@"'),
                " ".join(f"{cgroup}/cgroup.procs" for cgroup in cgroups),
                *("systemd-nspawn", "--quiet", "--boot", "--register=no", "--keep-unit"),
                f"--network-namespace-path=/run/netns/{space}",
                *(f"--hostname={name}", f"--directory={root}", "--resolv-conf=off"),
            ],
            env={**os.environ, "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "0"},
            stdin=subprocess.DEVNULL,
            stdout=(self._directory / f"{name}.console").open("wb"),
            stderr=subprocess.STDOUT,
        )
        self._undo.callback(_end, container)
        return Machine(name, address, root, _init_of(container))

    def _overlay(self, name: str) -> Path:
        own = self._directory / name
        parts = {part: own / part for part in ("upper", "work", "root")}
        for part in parts.values():
            part.mkdir(parents=True)
        layers = f"lowerdir={self._root},upperdir={parts['upper']},workdir={parts['work']}"
        run("mount", "-t", "overlay", "overlay", "-o", layers, str(parts["root"]))
        self._undo.callback(run, "umount", str(parts["root"]))
        return parts["root"]

    def _connect(self, name: str, address: str) -> str:
        """Create a network namespace that is connected to the bridge."""
        space = f"{self.namespace}-{name}"
        self._open_space(space)
        port = f"port{address.rpartition('.')[2]}"
        self._ip("link", "add", port, "type", "veth", "peer", "name", "host0", "netns", space)
        self._ip("link", "set", port, "master", "bridge", "up")
        run("ip", "-n", space, "address", "add", f"{address}/24", "dev", "host0")
        run("ip", "-n", space, "link", "set", "host0", "up")
        run("ip", "-n", space, "route", "add", "default", "via", OUTSIDE)
        return space

    def _open_space(self, space: str) -> None:
        run("ip", "netns", "add", space)
        self._undo.callback(run, "ip", "netns", "delete", space)
        run("ip", "-n", space, "link", "set", "lo", "up")

    def _ip(self, *arguments: str) -> None:
        run("ip", "-n", self.namespace, *arguments)


def _own_cgroups(name: str) -> list[Path]:
    """Give each machine a cgroup; otherwise their systemds would kill each other's processes."""
    hierarchies = (_CGROUPS / "systemd", _CGROUPS / "unified", _CGROUPS)
    cgroups = [path / name for path in hierarchies if (path / "cgroup.procs").exists()]
    for cgroup in cgroups:
        cgroup.mkdir()
    return cgroups


def _remove_cgroups(cgroups: Sequence[Path]) -> None:
    """Remove the cgroups, which are now empty, innermost first."""
    for cgroup in cgroups:
        for folder, _, _ in os.walk(cgroup, topdown=False):
            os.rmdir(folder)


def _end(container: subprocess.Popen[bytes]) -> None:
    """Stop a machine. systemd-nspawn exits when the machine's init process does."""
    for init in _children(container):
        os.kill(init, signal.SIGKILL)
    container.wait(STOP_SECONDS_MAX)


def _children(container: subprocess.Popen[bytes]) -> list[int]:
    children = Path(f"/proc/{container.pid}/task/{container.pid}/children")
    return [int(child) for child in children.read_text().split()] if children.exists() else []


def _init_of(container: subprocess.Popen[bytes]) -> int:
    """Find the machine's systemd process."""
    failure = "systemd-nspawn did not start: see the machine's console"

    def init() -> int | None:
        if container.poll() is not None:
            raise RuntimeError(failure)
        for child in _children(container):
            if Path(f"/proc/{child}/comm").read_text().strip() == "systemd":
                return child
        return None

    return wait_until(init, BOOT_SECONDS_MAX, failure)


def _is_up(machine: Machine) -> bool:
    """Check whether all units have either started or failed."""
    try:
        state = machine.run("systemctl is-system-running || true").strip()
    except CommandFailed:
        return False
    return state in ("running", "degraded")
