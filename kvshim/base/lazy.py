"""Libraries that a node seldom needs, loaded on first use.

A module names them twice, for the type checker and for the running program:

    if TYPE_CHECKING:
        from cryptography import x509
    else:
        x509 = LazyModule("cryptography.x509")

`tests/node/test_idle.py` lists what a serving node must not load.
"""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import Final, Literal

from kvshim.base.text import shell
from raft.paths import is_dir

EXTRAS: Final = {
    "backup": ("obstore>=0.12,<0.13", "pyrage>=1.4,<2"),
    "dqlite": ("lz4>=4.4.5,<5",),
    "notify": ("apprise>=2.4,<3",),
    "postgres": ("psycopg[binary]>=3.2,<4",),
}
"""The optional dependencies, as in pyproject.toml."""


class LazyModule:
    """A proxy for a module, which imports it on first use. Any thread."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __getattr__(self, attribute: str) -> object:
        return getattr(import_module(self._name), attribute)


@contextmanager
def collector_paused(name: str) -> Iterator[None]:
    """Pause the garbage collector while the `with` block imports a large module.

    Modules live as long as the process. Searching them for garbage while they load would take a
    sixth of a node's start, so they are exempt from collection. Main thread.
    """
    if name in sys.modules:
        yield
        return
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


def install_advice(extra: Literal["backup", "dqlite", "notify", "postgres"]) -> str:
    """How to add optional libraries to this installation.

    The command names the libraries and not `kvshim[extra]`: that name is not ours on PyPI.
    """
    home = Path(__file__).parents[2]
    if is_dir(Path(sys.prefix, "share/licenses/kvshim")):  # only our packages have that folder
        return "reinstall kvshim's package or image, which includes it"
    pip: tuple[str, ...] = (sys.executable, "-m", "pip", "install")
    if any(file.read_text().strip() == "uv" for file in home.glob("kvshim-*.dist-info/INSTALLER")):
        pip = ("uv", "pip", "install", f"--python={sys.executable}")  # its venvs have no pip
    return f"run {shell(*pip, *EXTRAS[extra])}"
