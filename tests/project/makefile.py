"""Asks the repository's Makefile, without the variables of the make that runs the tests."""

import os
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]


def make(*arguments):
    command = ["make", "-s", "--no-print-directory", *arguments]
    return subprocess.check_output(command, cwd=ROOT, env={"PATH": os.environ["PATH"]}, text=True)
