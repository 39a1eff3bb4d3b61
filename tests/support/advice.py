"""Runs the commands in kvshim's advice as an operator would: pasted into a shell."""

import os
import re
import subprocess

from tests.support.program import KVSHIM


def commands_in(advice: str) -> list[str]:
    return re.findall(r"run `([^`]+)`", advice)


def paste(command: str) -> str:
    """The output of a command that must succeed, in another working directory."""
    done = subprocess.run(
        command,
        shell=True,
        cwd="/",
        env={**os.environ, "PATH": f"{KVSHIM.parent}:{os.environ['PATH']}"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout
