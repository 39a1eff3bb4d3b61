"""The systemd service `kvshim`: its unit and files, start and stop. Runs as root."""

import hashlib
import os
import pwd
import re
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from importlib import resources
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.base.files import sync, write_atomically
from kvshim.base.launch import UNIT
from kvshim.config.service_variables import VARIABLES
from kvshim.machine.facts import service_state
from kvshim.machine.root_shell import make_parent
from kvshim.store.backend.own_files import chown_own
from raft.paths import exists

UNIT_FILE: Final = Path("/etc/systemd/system") / UNIT
"""The unit's file, written only if no package has installed a unit."""

DROP_IN: Final = UNIT_FILE.with_name(f"{UNIT}.d") / "installed.conf"
"""Settings that the unit lacks. An operator's own drop-ins are other files."""

URL_COPIES: Final = {
    "notify-file": Path("/etc/kvshim-notify.urls"),
    "heartbeat-url-file": Path("/etc/kvshim-heartbeat.url"),
}
"""By flag, the copy of a file of URLs that the service cannot access."""

_PROGRAM: Final = "/usr/bin/kvshim"
"""The program in the unit, where the Debian package installs it."""

_START: Final = re.compile(r'^ExecStart=("[^"\n]*"|\S+)$', re.MULTILINE)
"""The line of a unit that names its program, without flags."""

_RELEASED_UNITS: Final = (
    "2494d58786a6efccfdc6a9fd2958a67e270b224498a5573133f61287222860f8",
    "750ba5cdfc4a53dce94aefc1cb4dcc710ad43f91145fe59ccd975f2d6dbf1300",
    "b928ff7a9a76e33c3a3d478630eed12ae1738e0d9899374c64f7dc261d988772",
    "63890aeca703142fdbd3ce27a71b1eb7f784b12cd8aca6e39350e309f6585dab",
    "c07d3ba2fff79697753ecf59c61f538d70e8ddf4686e19f8b7c04ee73d3c5cc7",
)
"""The `_digest` of each earlier release's unit since 0.2.0, to tell it from an edited one."""


class ServiceError(KvshimError):
    """The service cannot be installed, or does not start."""


@dataclass(frozen=True, slots=True)
class ServiceState:
    """The state of the service, kept to restore it if the new settings fail."""

    texts: Mapping[Path, bytes | None]
    user: str
    is_active: bool

    @classmethod
    def now(cls) -> ServiceState:
        kept = (
            VARIABLES,
            DROP_IN,
            *URL_COPIES.values(),
            *([UNIT_FILE] if exists(UNIT_FILE) else []),
        )
        texts = {path: _content(path) for path in kept}
        return cls(texts, service_state.unit_property("User") or "root", service_state.is_active())

    def restore(self, data_dir: Path) -> None:
        stop()
        for path, text in self.texts.items():
            if text == _content(path):
                continue
            if text is None:
                path.unlink()
            else:
                path.write_bytes(text)
        chown_data(data_dir, self.user)
        service_state.systemctl("daemon-reload")
        if self.is_active:
            service_state.systemctl("start", "--no-block", UNIT)
        else:
            service_state.systemctl("disable", UNIT)


def _content(path: Path) -> bytes | None:
    return path.read_bytes() if exists(path) else None


def write_unit() -> None:
    """Write a unit for the running program, unless a package or the operator has installed one."""
    unit = resources.files("kvshim.machine.services").joinpath(UNIT).read_text()
    found = UNIT_FILE.read_text() if exists(UNIT_FILE) else ""
    if service_state.is_known() and _digest(found) not in (_digest(unit), *_RELEASED_UNITS):
        return
    program = quoted(Path(sys.argv[0]).absolute())
    write(UNIT_FILE, unit.replace(f"ExecStart={_PROGRAM}", f"ExecStart={program}"))


def _digest(unit: str) -> str:
    return hashlib.sha256(_START.sub("", unit).encode()).hexdigest()


def quoted(path: Path) -> str:
    """A path for a unit, in which % begins a specifier."""
    text = str(path).replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{text}"' if " " in text else text


def write(path: Path, text: str, mode: int = 0o644) -> None:
    """Replace a system file. Other users cannot read it until it has its mode."""
    make_parent(path)
    write_atomically(path, text.encode(errors="surrogateescape"))
    path.chmod(mode)


def remove(path: Path) -> None:
    """Delete a system file, so that a power cut does not bring it back."""
    if exists(path):
        path.unlink()
        sync(path.parent)


def chown_data(data_dir: Path, user: str, logs: Sequence[str] = ()) -> None:
    """Make the service's user the owner of the directory, and of kvshim's files in it.

    systemd would chown everything in a `StateDirectory` that has another owner or group.
    """
    owner = pwd.getpwnam(user)
    data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    found = data_dir.stat()
    if (found.st_uid, found.st_gid) != (owner.pw_uid, owner.pw_gid):
        os.chown(data_dir, owner.pw_uid, owner.pw_gid)
    chown_own(data_dir, owner.pw_uid, owner.pw_gid, logs)


def stop() -> None:
    """Stop the service, even while it starts."""
    service_state.systemctl("stop", UNIT)


def start() -> None:
    """Enable the service, and start it without waiting. Raises `ServiceError`."""
    control("daemon-reload")
    control("enable", "--quiet", UNIT)
    control("start", "--no-block", UNIT)


def control(*arguments: str) -> None:
    """Run systemctl. Raises `ServiceError`."""
    if (done := service_state.systemctl(*arguments)).returncode:
        reason = " ".join(done.stderr.split())
        raise ServiceError(f"systemctl {' '.join(arguments)} failed: {reason}")


def wait_until_ready(seconds: float) -> bool:
    """False if the service is still starting after this time. Raises `ServiceError`."""
    deadline = time.monotonic() + seconds
    while service_state.unit_property("Job") not in ("", "0"):
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    if service_state.unit_property("ActiveState") != "active":
        raise _start_failure()
    return True


def _start_failure() -> ServiceError:
    """The last error that the node printed, with its advice."""
    finding, steps = service_state.latest_error()
    reason = finding or "see journalctl -u kvshim"
    return ServiceError(f"the service failed to start: {reason}").with_advice(steps)
