"""Runs kvshim's container image from its archive with runc alone, without a container engine.

The container shares the test's network, or joins a network namespace. Its files are read-only.
`runc` stays in the foreground, forwards signals, and exits with the container's exit code.
"""

import json
import os
import shutil
import subprocess
import tarfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kvshim import __version__
from scripts.targets import NATIVE

REPOSITORY = Path(__file__).resolve().parents[2]
NAME = "org.opencontainers.image.ref.name"


def missing() -> str:
    """What is missing to build and run images; empty if nothing is."""
    programs = [name for name in ("mmdebstrap", "runc") if shutil.which(name) is None]
    if programs:
        return f"needs Debian's packages: apt-get install {' '.join(programs)}"
    if shutil.which("go") is None:
        return "needs Go"
    return "" if os.geteuid() == 0 else "needs root"


def build() -> Path:
    """Build the image archive for this machine from the checkout."""
    subprocess.run(["make", "image"], cwd=REPOSITORY, check=True)
    return REPOSITORY / f"build/release/kvshim_{__version__}_{NATIVE}.oci.tar"


@dataclass(frozen=True, slots=True)
class Image:
    """An unpacked image: its files, and the configuration of its process."""

    root: Path
    config: Mapping[str, Any]

    @classmethod
    def unpack(cls, archive: Path, name: str, directory: Path) -> Image:
        """Unpack the image `name`, which includes its tag, into the new `directory`."""
        layout, root = directory / "layout", directory / "root"
        root.mkdir(parents=True)
        with tarfile.open(archive) as packed:
            packed.extractall(layout)

        def blob(descriptor: Mapping[str, Any]) -> Path:
            return Path(layout, "blobs", *descriptor["digest"].split(":"))

        images = json.loads((layout / "index.json").read_bytes())["manifests"]
        (found,) = [image for image in images if image["annotations"][NAME] == name]
        manifest = json.loads(blob(found).read_bytes())
        for layer in manifest["layers"]:
            subprocess.run(["tar", "-C", root, "-xzf", blob(layer)], check=True)
        return cls(root, json.loads(blob(manifest["config"]).read_bytes())["config"])

    def command(
        self,
        bundle: Path,
        arguments: Sequence[str],
        mounts: Mapping[Path, str],
        *,
        environment: Sequence[str] = (),
        network: Path | None = None,
    ) -> list[str]:
        """The command that runs `arguments` in the image; `mounts` maps folders to places in it."""
        bundle.mkdir(parents=True, exist_ok=True)
        (bundle / "config.json").unlink(missing_ok=True)
        subprocess.run(["runc", "spec", "--bundle", bundle], check=True)
        spec = json.loads((bundle / "config.json").read_bytes())
        user, _, group = self.config.get("User", "0:0").partition(":")
        spec["process"] |= {
            "terminal": False,
            "args": [*arguments],
            "env": [*self.config["Env"], *environment],
            "cwd": self.config["WorkingDir"],
            "user": {"uid": int(user), "gid": int(group)},
            "rlimits": [],
        }
        spec["root"]["path"] = str(self.root)
        spec["mounts"] += [
            {"source": str(source), "destination": place, "type": "bind", "options": ["rbind"]}
            for source, place in mounts.items()
        ]
        spaces = [each for each in spec["linux"]["namespaces"] if each["type"] != "network"]
        if network is not None:
            spaces.append({"type": "network", "path": str(network)})
        spec["linux"]["namespaces"] = spaces
        (bundle / "config.json").write_text(json.dumps(spec))
        name = f"kvshim-{os.getpid()}-{bundle.name}"
        return ["runc", "--root", str(bundle / "state"), "run", "--bundle", str(bundle), name]
