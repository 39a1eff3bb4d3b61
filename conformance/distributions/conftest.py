import os
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from conformance.distributions.machines import ENVIRONMENT, Machine, machines


@pytest.fixture
def boot(tmp_path: Path) -> Iterator[Callable[[int], list[Machine]]]:
    """Makes this many machines."""
    if os.geteuid() != 0 or not shutil.which("ip", path=ENVIRONMENT["PATH"]):
        pytest.skip("needs root, for network namespaces")
    if not sys.base_prefix.startswith(("/usr", "/opt")):
        pytest.skip("needs a system-wide Python")
    with ExitStack() as stack:
        yield lambda count: stack.enter_context(machines(tmp_path, count))
