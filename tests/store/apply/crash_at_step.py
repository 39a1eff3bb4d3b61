"""A member killed while it installs a snapshot: `python -m tests.store.apply.crash_at_step DIR
STEP`.
"""

import os
import signal
import sys
from pathlib import Path

from kvshim.base import files
from tests.store.apply.support import Member, set_hooks


def die(*_: object, **__: object) -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def main(directory: Path, step: str) -> None:
    ahead, behind = Member(directory / "ahead"), Member(directory / "behind")
    behind.put_through(20)
    behind.wait_applied()
    ahead.put_through(80)
    path, snapshot = ahead.copy_to(behind)
    if step == "received":
        die()
    if step == "checked":
        files.sync = die
        Path.rename = die  # type: ignore[method-assign,assignment]
    if step == "renamed":
        files.sync = die
    generation = behind.machine.accept(path, snapshot)
    if step in {"accepted", "named"}:
        die()
    if step == "opened":
        behind.store.replace = die  # type: ignore[method-assign]
    if step == "used":
        set_hooks(behind.machine, on_applied=die)
    if step == "removing":
        remove = Path.unlink

        def unlink(file: Path, missing_ok: bool = False) -> None:
            remove(file, missing_ok=missing_ok)
            if file.name.endswith("-shm"):
                die()

        Path.unlink = unlink  # type: ignore[method-assign]
    behind.machine.install(generation, snapshot)
    behind.handed = snapshot.index
    behind.wait_applied()
    behind.close()


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
