"""Kubernetes' envtest starts kvshim as its etcd, by `TEST_ASSET_ETCD`."""

import re
import subprocess
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

import pytest

from kvshim.testing.ports import reserved_port
from tests.support.program import KVSHIM

pytestmark = pytest.mark.long

START_SECONDS_MAX = 20
"""The time limit of envtest."""


def test_envtest_flags_and_probe_are_understood(tmp_path: Path):
    flags = subprocess.run([KVSHIM, "--help"], check=True, capture_output=True, text=True).stdout
    assert re.search(r"(?m)^\s*--unsafe-no-fsync\b", flags), "envtest looks for it so"
    with reserved_port() as port:
        url = f"http://127.0.0.1:{port}"
        command = [KVSHIM, f"--advertise-client-urls={url}", f"--data-dir={tmp_path}"]
        command += [f"--listen-client-urls={url}", "--listen-peer-urls=http://localhost:0"]
        with subprocess.Popen([*command, "--unsafe-no-fsync=true"], stderr=-3) as process:
            until = time.monotonic() + START_SECONDS_MAX
            status = None
            while status is None and time.monotonic() < until:
                with suppress(OSError), urllib.request.urlopen(f"{url}/health") as response:
                    status = response.status
            process.terminate()
        assert (status, process.returncode) == (200, 0)
