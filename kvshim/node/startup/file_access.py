"""Finds databases that may be intact but are out of reach, so that no loss is advised for them."""

from __future__ import annotations

import os

from kvshim.base.text import shell
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.files import side_files
from raft.paths import exists


def access_problem(data_dir: DataDir) -> str:
    """What this process cannot open, and how to fix that; else empty. Raises `OSError`."""
    files = data_dir.log_files()
    for store in map(data_dir.generation_path, sorted(data_dir.generations())):
        files += [store, *side_files(store)]
    denied = []
    for file in files:
        if exists(file) and not os.access(file, os.R_OK | os.W_OK, effective_ids=True):
            denied.append(str(file.absolute()))
    if not denied:
        return ""
    command = f"{shell('chown', str(os.geteuid()), *denied)} && {shell('chmod', 'u+rw', *denied)}"
    return f"cannot open {', '.join(denied)}: permission denied; run `{command}` as root"
