"""`kvshim version` and `kvshim --version`: shows the versions of the program and of etcd's API.

Scripts look for the line `etcd Version:` to learn which flags they may give. The format version
says which data the program opens, and which members it works with (docs/upgrading.md).
"""

import platform
import ssl
from collections.abc import Iterator, Sequence
from importlib.metadata import version

from kvshim.base.version import ETCD_VERSION, FORMAT_VERSION, KVSHIM_VERSION
from kvshim.cli.commands import Syntax
from kvshim.cli.compiled import is_compiled
from kvshim.cli.output import say

SYNTAX = Syntax(
    "", "Show the versions of kvshim, of the etcd API that it serves, and of its data format."
)


def run(_: Sequence[str]) -> int:
    say(*lines())
    return 0


def lines() -> Iterator[str]:
    yield f"kvshim Version: {KVSHIM_VERSION}"
    yield f"etcd Version: {ETCD_VERSION}"
    yield f"etcd API Version: {ETCD_VERSION}"
    yield f"Python Version: {platform.python_version()}"
    yield f"OpenSSL Version: {ssl.OPENSSL_VERSION.split()[1]}"
    yield f"Compiled: {'yes' if is_compiled() else 'no'}"
    yield f"apsw (SQLite) Version: {version('apsw')}"
    yield f"OS/Arch: {platform.system().lower()}/{platform.machine()}"
    yield f"Format Version: {FORMAT_VERSION}"
