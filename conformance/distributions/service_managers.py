"""Stand-ins for systemctl, systemd-run, journalctl, snap and apt, on the machines of `boot.sh`.

They run a unit's command with its environment and user. They have no sandbox or order, and restart
only K3s.
"""

import argparse
import os
import pwd
import select
import shlex
import signal
import socket
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

UNITS, RUNNING, ENABLED = Path("/etc/systemd/system"), Path("/run/units"), Path("/etc/enabled")
K3S_STARTS = Path("/run/k3s-starts")
"""It exists until K3s is ready."""
RESTARTING = f'while :; do "$@"; touch {K3S_STARTS}; systemd-notify EXITED=1; sleep 5; done'
"""As with systemd, the start fails with the first attempt, and further ones follow."""


def as_user(name: str, group: str | None = None) -> list[str]:
    """The prefix of a command. Without `env`, root's capabilities would still open the program."""
    user = pwd.getpwnam(name)
    ids = [f"--reuid={user.pw_uid}", f"--regid={group or user.pw_gid}", "--clear-groups"]
    return ["setpriv", *ids, "env"]


def signal_unit(unit: str, number: int = 0) -> bool:
    """Whether it has processes."""
    with suppress(FileNotFoundError, ProcessLookupError):
        os.killpg(int((RUNNING / unit).read_text()), number)
        return True
    return False


def spawn(unit: str, command: list[str], variables: dict[str, str]) -> subprocess.Popen[bytes]:
    with log_of(unit).open("ab") as log:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env={"PATH": os.environ["PATH"], **variables},
            cwd="/",
            start_new_session=True,
        )
    (RUNNING / unit).write_text(str(process.pid))
    return process


def log_of(unit: str) -> Path:
    return Path(f"/run/lab/shared/{socket.gethostname()}-{unit}.log")


def start(unit: str, *, waits: bool) -> bool:
    """False if a unit of Type=notify fails before it is ready."""
    if signal_unit(unit):
        return True
    files = [UNITS / f"{unit}.service", *sorted((UNITS / f"{unit}.service.d").glob("*.conf"))]
    text = "\n".join(path.read_text() for path in files).replace("\\\n", " ")
    settings = dict(line.partition("=")[::2] for line in text.splitlines())
    file = Path(settings.get("EnvironmentFile", "").removeprefix("-"))
    assigned = f"{settings.get('Environment', '')} {file.read_text() if file.is_file() else ''}"
    variables = dict(word.split("=", 1) for word in shlex.split(assigned, comments=True))
    command = [*as_user(settings.get("User", "root")), *shlex.split(settings["ExecStart"])]
    command = ["bash", "-c", 'SYSTEMD_EXEC_PID=$$ exec "$@"', "bash", *command]
    if unit == "k3s" and settings.get("Restart") == "always":
        K3S_STARTS.touch()
        command = ["bash", "-c", RESTARTING, "bash", *command]
    os.umask(int(settings.get("UMask", "022"), 8))
    if settings.get("Type") != "notify" or not waits:
        spawn(unit, command, variables)
        return True
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notices:
        notices.bind(f"\0{unit}")
        process = spawn(unit, command, variables | {"NOTIFY_SOCKET": f"@{unit}"})
        while process.poll() is None:
            notice = notices.recv(4096) if select.select([notices], [], [], 0.1)[0] else b""
            if b"READY=1" in notice or b"EXITED=1" in notice:
                return b"READY=1" in notice
    return process.returncode == 0


def stop(unit: str) -> None:
    """A distribution is killed with its store, which is the hardest case for the steps."""
    is_store = unit.endswith(("kvshim", "etcd", "dqlite"))
    signal_unit(unit, signal.SIGTERM if is_store else signal.SIGKILL)
    while signal_unit(unit):
        time.sleep(0.05)
    (RUNNING / unit).unlink(missing_ok=True)


def systemctl(*arguments: str) -> bool:
    verb, *names = (word for word in arguments if not word.startswith("-"))
    if verb in ("daemon-reload", "reset-failed"):
        return True
    unit = names[-1].removesuffix(".service")
    exists = (UNITS / f"{unit}.service").exists() or signal_unit(unit)
    if verb == "show":
        if "ActiveState" in names[0].split(",") and signal_unit(unit):
            state = "activating" if unit == "k3s" and K3S_STARTS.exists() else "active"
            print(state if "--value" in arguments else f"ActiveState={state}")
        return True
    answers = {"cat": True, "is-active": signal_unit(unit), "is-enabled": (ENABLED / unit).exists()}
    if not exists or verb in answers:
        return exists and answers[verb]
    if verb == "enable":
        (ENABLED / unit).touch()
    elif verb == "disable":
        (ENABLED / unit).unlink(missing_ok=True)
    if "--now" in arguments:
        verb = {"enable": "start", "disable": "stop"}[verb]
    assert verb in ("enable", "disable", "start", "stop", "restart"), verb
    if verb in ("stop", "restart"):
        stop(unit)
    if verb not in ("start", "restart"):
        return True
    # `show` knows no jobs, for which kvshim's own commands would wait.
    blocks = "--no-block" not in arguments
    return start(unit, waits=blocks or unit == "kvshim") or not blocks


def systemd_run(*arguments: str) -> bool:
    """Like the real one, it succeeds even if the program cannot run."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--collect", action="store_true")
    for name in ("--unit", "--uid", "--gid"):
        parser.add_argument(name)
    parser.add_argument("command", nargs=argparse.REMAINDER)
    given = parser.parse_args(arguments)
    spawn(given.unit, [*as_user(given.uid, given.gid), *given.command], {})
    return True


def apt(_install: str, package: str) -> bool:
    """A package is a link to a release's sources. Any other name stands for this checkout."""
    release = Path("/run/lab/release")
    release.unlink(missing_ok=True)
    release.symlink_to(Path(package).resolve())
    return systemctl("restart", "kvshim")


def journalctl(_flag: str, unit: str, *others: str) -> bool:
    lines = log_of(unit.removesuffix(".service")).read_text().splitlines()
    print(*(reversed(lines) if "--reverse" in others else lines), sep="\n")
    return True


def snap(verb: str, *arguments: str) -> bool:
    if verb in ("list", "refresh"):
        return arguments in (("microk8s",), ("--hold=24h", "microk8s"))
    verbs = [verb, *(word[2:] for word in arguments if word.startswith("--"))]
    units = [f"snap.{word}" for word in arguments if not word.startswith("--")]
    return all(systemctl(each, unit) for unit in units for each in verbs)


if __name__ == "__main__":
    sys.exit(not globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:]))
