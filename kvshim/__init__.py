"""kvshim: an etcd v3 server whose store is SQLite, replicated by Raft."""

import sys
from importlib.machinery import ModuleSpec

__version__ = "0.9.0"


class _LastFinder:
    """Looks up a module of kvshim that has no file among the paths of earlier releases."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if not name.startswith("kvshim.") or name == "kvshim.former_paths":
            return None
        try:
            from kvshim.former_paths import ALIASES
        except ImportError:  # kvshim was uninstalled while it runs
            return None
        return ALIASES.find_spec(name)


sys.meta_path.append(_LastFinder())
