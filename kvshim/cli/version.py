"""`kvshim version` and `kvshim --version`: shows the versions of the program and of etcd's API.

Scripts look for the line `etcd Version:` to learn which flags they may give. The format version
says which data the program opens, and which members it works with (docs/upgrading.md).
"""

from __future__ import annotations

import platform
from collections.abc import Sequence
from importlib.metadata import version

from kvshim.base.version import ETCD_VERSION, FORMAT_VERSION, KVSHIM_VERSION
from kvshim.cli.commands import Syntax
from kvshim.cli.compiled import is_compiled
from kvshim.cli.output import say

SYNTAX = Syntax(
    "", "Show the versions of kvshim, of the etcd API that it serves, and of its data format."
)


def run(_: Sequence[str]) -> int:
    say(f"kvshim Version: {KVSHIM_VERSION}")
    say(f"etcd Version: {ETCD_VERSION}")
    say(f"etcd API Version: {ETCD_VERSION}")
    say(f"Python Version: {platform.python_version()}")
    say(f"Compiled: {'yes' if is_compiled() else 'no'}")
    say(f"apsw (SQLite) Version: {version('apsw')}")
    say(f"OS/Arch: {platform.system().lower()}/{platform.machine()}")
    say(f"Format Version: {FORMAT_VERSION}")
    return 0
