"""The disk that each node starts from: Debian 12, containerd, Kubernetes and images, no kvshim."""

import hashlib
import shutil
import tempfile
from pathlib import Path

from conformance.real_cluster import host, images
from conformance.real_cluster.lab import Lab
from tests.support.datastore import BUILD_DIR

HERE = Path(__file__).parent
KUBERNETES = "1.34.3"
PACKAGES = (
    *("systemd-sysv", "dbus", "iproute2", "iptables", "procps", "kmod", "busybox-static"),
    *("containerd", "runc", "containernetworking-plugins"),
    *("python3", "openssl", "curl", "ca-certificates", "keepalived"),
)
MASKED = (
    *(f"systemd-{name}.service" for name in ("sysctl", "modules-load", "binfmt", "pstore")),
    *("systemd-random-seed.service", "systemd-journald-audit.socket"),
    *("proc-sys-fs-binfmt_misc.automount", "proc-sys-fs-binfmt_misc.mount"),
    *(f"sys-kernel-{name}.mount" for name in ("debug", "tracing", "config")),
    *("console-getty.service", "getty.target"),
    *("fstrim.timer", "apt-daily.timer", "apt-daily-upgrade.timer"),
)
"""Units that would act on the kernel that the nodes share with the host, or that have no use."""

HOST_FILES = ("etc/apt/sources.list", "etc/apt/sources.list.d/*", "etc/apt/apt.conf.d/*proxy*")


def base_disk() -> Path:
    """From the cache, unless one of its inputs has changed."""
    inputs = [HERE / "base_disk.py", HERE / "images.py", HERE / "pause.c", BUILD_DIR / "etcd"]
    inputs += sorted(path for path in (HERE / "node_files").rglob("*") if path.is_file())
    return host.cached(f"disk-{_digest(*map(Path.read_bytes, inputs))}", _build) / "disk"


def _build(into: Path) -> None:
    kubernetes = host.cached(f"kubernetes-{KUBERNETES}", install_kubernetes) / "env/bin"
    debian = host.cached(f"debian-{_digest(str(PACKAGES).encode())}", _install_debian)
    with tempfile.TemporaryDirectory(dir=into) as name:
        draft, root = Path(name), Path(name, "root")
        root.mkdir()
        host.run("tar", "-C", root, "--exclude=./dev/*", "-xf", debian / "root.tar")
        _configure(root, kubernetes)
        host.run("mkfs.ext4", "-q", "-d", root, draft / "disk", "10G")
        pause = images.compile_pause(draft / "pause")
        # containerd unpacks the images once, here, and not on each node.
        with Lab(draft / "disk") as lab:
            busybox = root / "bin/busybox"
            images.write_archive(lab.shared / "images.tar", kubernetes, pause, busybox)
            [node] = lab.add(1)
            node.run("ctr -n k8s.io images import /mnt/shared/images.tar", 900)
            node.run("rm -rf /var/log/journal/* /var/lib/dbus/machine-id; : > /etc/machine-id")
            node.power_off()
            node.disk.rename(into / "disk")


def install_kubernetes(into: Path) -> None:
    packages = [f"kubernetes-{part}={KUBERNETES}" for part in ("server", "node", "client")]
    host.install_from_conda(into, *packages)


def _install_debian(into: Path) -> None:
    asked = ["--quiet", "--variant=minbase", f"--include={','.join(PACKAGES)}"]
    host.run("mmdebstrap", *asked, "bookworm", into / "root.tar")


def _configure(root: Path, kubernetes: Path) -> None:
    for name in ("kubeadm", "kubelet", "kubectl", "kube-proxy"):
        shutil.copy(kubernetes / name, root / "usr/bin")
    shutil.copytree(HERE / "node_files", root, dirs_exist_ok=True)
    for folder in ("etc/kubernetes/manifests", "mnt/shared"):
        (root / folder).mkdir(parents=True)
    for path in [path for pattern in HOST_FILES for path in root.glob(pattern)]:
        path.unlink()
    for name in ("etc/machine-id", "etc/resolv.conf"):
        (root / name).unlink(missing_ok=True)
        (root / name).touch()
    host.run("chroot", root, "systemctl", "--root=/", "enable", "kubelet", "containerd")
    host.run("chroot", root, "systemctl", "--root=/", "mask", *MASKED)


def _digest(*parts: bytes) -> str:
    return hashlib.sha256(b"".join(parts)).hexdigest()[:12]
