"""What systemd knows about the service `kvshim`."""

import shutil
import subprocess
from pathlib import Path

from kvshim.base.advice import Step, last_error
from kvshim.base.launch import UNIT
from raft.paths import is_dir


def has_systemd() -> bool:
    """True if this machine was booted with systemd."""
    return is_dir(Path("/run/systemd/system")) and shutil.which("systemctl") is not None


def is_known() -> bool:
    """Does systemd know the unit?"""
    return systemctl("cat", UNIT).returncode == 0


def is_starting() -> bool:
    """Is the service not ready yet, or about to be restarted?"""
    return unit_property("ActiveState") == "activating"


def is_enabled() -> bool:
    """Does the service run, or start at boot?"""
    return is_active() or unit_property("UnitFileState") == "enabled"


def is_running_and_enabled() -> bool:
    return is_active() and unit_property("UnitFileState") != "disabled"


def is_active() -> bool:
    return unit_property("ActiveState") == "active"


def has_failed() -> bool:
    """Has the service's latest run ended with an error, or by a signal?"""
    return unit_property("ExecMainStatus") not in ("", "0")


def latest_error(since: float = 0) -> tuple[str, list[Step]]:
    """The finding and the steps of the last error after this Unix time.

    Both are empty if the service has become ready since, and if this user may not read the journal.
    """
    lines = journal(UNIT, since, lines_max=50)
    starts = [number for number, line in enumerate(lines) if line.startswith("Started kvshim")]
    return last_error(lines[max(starts, default=0) :])


def journal(unit: str, since: float, lines_max: int) -> list[str]:
    """A unit's last messages after this Unix time."""
    # Without --reverse, some versions take the first lines after --since instead of the last.
    options = [f"--lines={lines_max}", "--reverse", f"--since=@{int(since)}", "--output=cat"]
    command = ["journalctl", "--unit", unit, *options, "--no-pager"]
    done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    return done.stdout.splitlines()[::-1]


def unit_property(name: str) -> str:
    return systemctl("show", "--property", name, "--value", UNIT).stdout.strip()


def systemctl(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["systemctl", *arguments], capture_output=True, text=True, check=False)
