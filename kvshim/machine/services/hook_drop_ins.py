"""The drop-ins by which systemd runs `after_stop` and `k3s_hooks` on a server of K3s.

A command's first word must not be a flag: a version that lacks the command would start a node.
"""

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.config.model import SetupFor
from kvshim.machine.facts.service_state import systemctl
from kvshim.machine.services import systemd
from raft.paths import is_file

DOWN_SECONDS: Final = 60

FOLDER: Final = systemd.UNIT_FILE.parent

# While the timer or its command exists, systemd-run fails, as it does during a shutdown.
_AFTER_STOP: Final = """\
# Restarts K3s if this member of several stays down, so that its agents use the other servers.
[Service]
ExecStopPost=-+/bin/sh -c 'exec systemd-run "$$@" 2>/dev/null' sh --no-block --collect \\
  --unit=kvshim-after-stop --on-active={seconds} --timer-property=AccuracySec=1 \\
  --property=PrivateDevices=yes {program} after-stop
"""
_BEFORE_K3S: Final = """\
# If K3s uses kvshim: keeps its token, and releases its old leases. K3s starts even if that fails.
[Service]
ExecStartPre=-/usr/bin/timeout --signal=KILL 15 {program} before-k3s
"""
_TEXTS: Final = {
    "kvshim.service.d/k3s.conf": _AFTER_STOP,
    "k3s.service.d/kvshim.conf": _BEFORE_K3S,
}


def program() -> Path:
    return Path(sys.argv[0]).absolute()


def described(kind: SetupFor) -> Iterator[str]:
    """The files that `install` would write."""
    for path, text in _missing(kind):
        yield f"{path}, with:"
        yield from (f"  {line}" for line in text.splitlines())


def install(kind: SetupFor) -> None:
    """Write them. No service needs a restart. Raises `KvshimError`."""
    for path, text in _missing(kind):
        with os_errors_as(KvshimError, f"cannot write {path}"):
            systemd.write(path, text)
    shown = (systemctl("show", "--property", "NeedDaemonReload", x) for x in ("kvshim", "k3s"))
    if any("=yes" in each.stdout for each in shown):  # also after an interrupted run
        systemctl("daemon-reload")


def _missing(kind: SetupFor) -> Iterator[tuple[Path, str]]:
    for name, form in _TEXTS.items() if kind is SetupFor.K3S else ():
        path, text = FOLDER / name, form.format(seconds=DOWN_SECONDS, program=_quoted_program())
        if not is_file(path) or path.read_text(errors="replace") != text:
            yield path, text


def _quoted_program() -> str:
    return systemd.quoted(program())
