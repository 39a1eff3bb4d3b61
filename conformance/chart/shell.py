"""A shell with Helm and kubectl, for the release `kvshim`. Blocking code for tests."""

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path

from conformance.chart.rendering import objects_in
from tests.support.messages import without_progress

FOLDER = "deploy/helm/kvshim"
INSTALL = f"helm install kvshim {FOLDER}"
UPGRADE = f"helm upgrade kvshim {FOLDER} --reset-then-reuse-values"


@dataclass(frozen=True, slots=True)
class Operator:
    directory: Path
    environment: dict[str, str]
    namespace: str

    def run(self, commands: str, code: int = 0) -> str:
        done = subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", commands],
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=180,
            check=False,
        )
        assert done.returncode == code, f"{commands}\nexited with {done.returncode}:\n{done.stdout}"
        return without_progress(done.stdout)

    def objects(self) -> dict[str, dict]:
        """The release's objects and its test, by KIND/NAME."""
        return objects_in(self.run("helm get manifest kvshim; helm get hooks kvshim"))

    def secrets(self) -> dict[str, dict[str, str]]:
        """The data of each Secret, except Helm's records."""
        listed = json.loads(self.run("kubectl get secrets -l owner!=helm -o json"))["items"]
        return {each["metadata"]["name"]: each["data"] for each in listed}
