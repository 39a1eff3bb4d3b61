"""Made-up installations and keys."""

from pathlib import Path

from kvshim.base.types import KeyValue
from kvshim.machine.kubernetes.detection import find_distribution
from kvshim.machine.kubernetes.steps import Distribution
from tests.support.distributions import SNAP

K3S, K0S = "etc/rancher/k3s/config.yaml", "etc/k0s/k0s.yaml"
ARGS = f"{SNAP}/args/kube-apiserver"


def installed(root: Path, files: dict[str, str]) -> Distribution:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text.replace("=-/", f"=-{root}/"))
    return find_distribution(root)


def pair(name: str, revision: int, lease: int = 0, value: bytes = b"") -> KeyValue:
    key = name if name.startswith("/") else f"/registry/{name}"
    return KeyValue(key.encode(), value, revision, revision, 1, lease)
