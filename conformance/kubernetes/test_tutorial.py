"""The tutorial's blocks run in one shell, to the letter, on a network of their own."""

import os
import re
import subprocess

import pytest

from conformance.kubernetes.controllers import programs
from conformance.real_cluster.blocks import DOCS
from tests.support.program import KVSHIM

ISOLATED = ("unshare", "--net", "--pid", "--kill-child", "--mount-proc")


@pytest.mark.timeout(600)
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_tutorial_works_to_the_letter(tmp_path):
    blocks = re.findall(r"```sh\n(.*?)```", (DOCS / "tutorial.md").read_text(), re.DOTALL)
    environment = {"PATH": f"{KVSHIM.parent}:{programs()}:{os.environ['PATH']}", "HOME": tmp_path}
    done = subprocess.run(
        [
            "timeout",
            "-sKILL",
            "550",
            *ISOLATED,
            "bash",
            "-evc",
            "\n".join(["ip link set lo up", *blocks]),
        ],
        cwd=tmp_path,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    print(done.stdout)
    assert done.returncode == 0
    assert len(re.findall(r"(?m)^  tea: .3\.50.$", done.stdout)) == 2  # repaired, and undone
    assert 'monday: "9-17"' in done.stdout
    assert list(tmp_path.iterdir()) == []  # which is also the home folder
