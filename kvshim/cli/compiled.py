"""Reports whether this is the compiled build (docs/adr/0020-compiled.md)."""

from raft.core import log


def is_compiled() -> bool:
    return not str(log.__file__).endswith(".py")
