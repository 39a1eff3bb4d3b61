"""Whether this Python is one that the tests run on.

Private interfaces of the standard library change without notice. Code may use one only where
`TESTED_PYTHON` is true, and needs a way through public interfaces for every other Python.
"""

import sys
from typing import Final

NEWEST_TESTED: Final = (3, 15)

TESTED_PYTHON: bool = sys.implementation.name == "cpython" and sys.version_info[:2] <= NEWEST_TESTED
