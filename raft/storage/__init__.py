"""One member's log on disk: `raft.db` and `raft.db-entries`. `log_storage` is the entry point."""

from importlib import import_module
from typing import Any

_MODULES = {"LogOptions": "database", "LogStorage": "log_storage"}


def __getattr__(name: str) -> Any:  # noqa: ANN401
    """The names of docs/dev/raft.md. Importing them above would be a cycle."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
