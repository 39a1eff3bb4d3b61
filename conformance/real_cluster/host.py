"""The machine that runs the lab: what it must have, what must not change, and the cache."""

import fcntl
import os
import platform
import shutil
import subprocess
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.datastore import BUILD_DIR
from tests.support.process import StartError

CACHE = Path(os.environ.get("REAL_CLUSTER_CACHE") or BUILD_DIR / "real-cluster").resolve()

PROGRAMS = {
    "gcc": "apt install gcc libc6-dev",
    "ip": "apt install iproute2",
    "losetup": "apt install mount",
    "micromamba": "it installs Kubernetes from conda-forge; see https://mamba.readthedocs.io",
    "mkfs.ext4": "apt install e2fsprogs",
    "mmdebstrap": "apt install mmdebstrap",
    "nsenter": "apt install util-linux",
}

SETTINGS = (
    *("proc/sys/fs", "proc/sys/kernel", "proc/sys/user", "proc/sys/vm"),
    *("proc/sys/net/bridge", "proc/sys/net/core", "proc/sys/net/netfilter"),
    *("proc/sys/net/ipv4/conf/all", "sys/module/nf_conntrack/parameters"),
)
COUNTERS = {
    *("ns_last_pid", "perf_event_max_sample_rate", "stat_refresh"),
    *("hung_task_detect_count", "hung_task_warnings"),
}
"""Writable files that are not settings, or that the kernel changes by itself."""


def require(built: Sequence[str] = ("etcd", "etcdctl", "etcdutl")) -> None:
    """Fail with a list of all that this machine lacks."""
    missing = [f"{name}: {how}" for name, how in PROGRAMS.items() if not shutil.which(name)]
    if os.geteuid() != 0:
        missing.append("root: the nodes need namespaces, cgroups and loop devices")
    if platform.machine() != "x86_64":
        missing.append("an x86_64 machine")
    if not Path("/dev/loop-control").exists():
        missing.append("loop devices: in a container, pass --privileged --volume /dev:/dev")
    for name in built:
        if not (BUILD_DIR / name).exists():
            missing.append(f"build/{name}: python conformance/build.py {name}")
    if missing:
        pytest.fail("\n  ".join(["The real cluster needs:", *missing]), pytrace=False)


def kernel_settings() -> dict[str, str]:
    """The settings that a kubelet, kube-proxy or systemd would change if it could."""
    found = {}
    for path in (path for folder in SETTINGS for path in Path("/", folder).rglob("*")):
        with suppress(OSError):  # folders, and files that can only be written
            if path.stat().st_mode & 0o200 and path.name not in COUNTERS:
                found[str(path)] = path.read_text().strip()
    return found


def run(*command: object, seconds: float = 1800, **options) -> str:
    """Run a program of the host, and return its output. A failure includes what it printed."""
    words = [str(word) for word in command]
    options.setdefault("input", "")
    done = subprocess.run(
        words, capture_output=True, text=True, timeout=seconds, check=False, **options
    )
    assert done.returncode == 0, f"{' '.join(words)} failed:\n{done.stdout}{done.stderr}"
    return done.stdout


def install_from_conda(into: Path, *packages: str) -> None:
    """Install packages of conda-forge. Their programs are then in `env/bin`."""
    if not shutil.which("micromamba"):
        raise StartError(f"micromamba is not in PATH: {PROGRAMS['micromamba']}")
    channel = ["--override-channels", "--channel", "conda-forge"]
    run("micromamba", "create", "--yes", "--prefix", into / "env", *channel, *packages)


def copy_disk(source: Path, target: Path) -> None:
    run("cp", "--sparse=always", source, target)


def cached(name: str, make: Callable[[Path], None]) -> Path:
    """A folder of the cache. `make` fills it once, while other runs wait."""
    folder, done = CACHE / name, CACHE / f"{name}.done"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (done.exists() and folder.exists()):
            print(f"building {folder}", flush=True)
            done.unlink(missing_ok=True)
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            make(folder)
            done.touch()
    return folder
