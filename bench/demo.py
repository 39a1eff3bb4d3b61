"""What the demos share."""

import shutil
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from tests.support.process import ServerError


def run_demo(name: str, demonstrate: Callable[[Path], None]) -> None:
    """Run a demo in a temporary directory, which is kept on failure."""
    directory = Path(tempfile.mkdtemp(prefix="kvshim-demo-"))
    try:
        demonstrate(directory)
    except (AssertionError, ServerError) as failure:
        sys.exit(f"{name}: {failure}; logs are in {directory}")
    shutil.rmtree(directory)
