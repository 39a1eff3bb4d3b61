"""Reports whether this is the compiled build."""

from raft.core import log


def is_compiled() -> bool:
    return not str(log.__file__).endswith(".py")
