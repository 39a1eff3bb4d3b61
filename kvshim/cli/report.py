"""`kvshim report`: writes one file for a bug report. It opens no store, and takes no lock."""

import json
import os
import platform
import re
import stat
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

import click

from kvshim.advice.detection import own_pod
from kvshim.base.errors import CommandUsageError, KvshimError, os_errors_as
from kvshim.base.json_values import to_json
from kvshim.base.launch import UNIT, in_container
from kvshim.base.text import format_size, printable, shell, table, utc
from kvshim.base.threads import start_thread
from kvshim.cli import status_text, version
from kvshim.cli.admin_options import FilePath, click_command, data_dir_option, data_dir_to_read
from kvshim.cli.output import say
from kvshim.cli.report_settings import NodeSettings, redacted
from kvshim.cluster.operator.admin_socket import NotRunning
from kvshim.cluster.operator.local_nodes import process_of
from kvshim.config.service_variables import is_service_data_dir
from kvshim.config.values import parse_strings
from kvshim.machine.facts.local_node import ask_node
from kvshim.machine.facts.stopped_node import explained
from kvshim.store.backend.disk_reserve import disk_usage, existing, is_read_only
from raft.mounts import read_mounts
from raft.paths import is_file

SECTION_SECONDS_MAX = 15.0
LINES_MAX: Final = 1000
"""Of each log, and of the listing."""
_TAIL_BYTES: Final = 1 << 20
_NO_LOG: Final = "no log was found: pass the node's output with --log FILE, or pipe it to --log -"
_MEMORY: Final = re.compile(r"(?m)^(?:Mem[A-Z]|Swap|Dirty|VmRSS|VmHWM|VmSwap|Threads).*")


@click_command("report")
@click.argument("file", type=FilePath(), required=False)
@click.option(
    "--log",
    type=click.File("rb"),
    metavar="FILE",
    help="Also take the end of this log, or of stdin for -. A container's log needs this.",
)
@data_dir_option
def run(*, file: Path | None, log: BinaryIO | None, data_dir: Path) -> None:
    """Write one file for a bug report: version, status, settings, recent logs, the data
    directory's listing, disk, memory and clock. The node may be stopped.

    Keys, tokens, passwords and notification URLs are left out, and nothing is uploaded. FILE must
    not exist; with -, the report goes to stdout.
    """
    data_dir = data_dir_to_read(data_dir)
    if file is not None and str(file) != "-" and _is_inside(file, data_dir):
        raise CommandUsageError(f"{file} is in the data directory: write the report elsewhere")
    with os_errors_as(KvshimError, "cannot read --log"):
        given_log = None if log is None else _tail(log)
    process = process_of(data_dir)
    settings = NodeSettings.of(data_dir, process)
    secrets, _ = _collect(settings.secrets)
    sections = {
        "Version": lambda: [*version.lines(), f"System: {platform.platform()}"],
        "Status": lambda: _status(data_dir),
        "Settings": settings.lines,
        "Data directory": lambda: _listing(data_dir),
        "Disk": lambda: _disk(data_dir),
        "Memory": lambda: _memory(process),
        "Clock": _clock,
        "Recent logs": lambda: _logs(data_dir, process, settings, given_log),
    }
    lines, contents = [], []
    for title, collect in sections.items():
        found, problem = _collect(collect)
        problem = redacted(problem, secrets)
        lines += [f"== {title} ==", *redacted("\n".join(found), secrets).split("\n")]
        lines += [f"Incomplete: {problem}", ""] if problem else [""]
        contents.append([f"  {title}", problem or f"{len(found)} lines"])
    if str(file) == "-":
        say(*lines, styles={})
        say("The report holds:", *table(contents), file=sys.stderr)
        return
    written = _write(file, data_dir, "\n".join(map(printable, lines)))
    say(f"Wrote {written}, which holds:", *table(contents))
    say("It names hosts, addresses and perhaps stored keys, so read it before you share it.")
    if pod := own_pod():
        kubectl = shell("kubectl", "-n", pod.namespace)
        say(
            "To get it out of the pod, with the pod's log, run:",
            f"  (umask 077; {kubectl} logs {pod.name} | {kubectl} exec -i {pod.name} --"
            " kvshim report --log - - > kvshim-report.txt)",
        )
    elif in_container():
        say("To get it out of the container, redirect the output of: kvshim report -")


def _collect(collect: Callable[[], Iterable[str]]) -> tuple[list[str], str]:
    """A section's lines, and why it is incomplete. One that fails or hangs spoils no other."""
    lines: list[str] = []
    problems: list[str] = []

    def work() -> None:
        try:
            for line in collect():
                lines.append(line)
        except Exception as error:  # even a bug belongs in the report
            problems.append(str(error) or repr(error))

    thread = start_thread(work, "blocking call")
    thread.join(SECTION_SECONDS_MAX)
    if thread.is_alive():
        return lines.copy(), f"no response within {SECTION_SECONDS_MAX:g} seconds"
    return lines, "".join(problems)


def _write(file: Path | None, data_dir: Path, text: str) -> Path:
    """Write the report, and return its path.

    Replaces no file. A container works in its data directory, or in a read-only one.
    """
    with os_errors_as(KvshimError, f"cannot write {file or 'the report'}"):
        if file is None:
            is_usable = os.access(".", os.W_OK) and not _is_inside(Path(), data_dir)
            folder = "." if is_usable and not own_pod() else None
            fd, name = tempfile.mkstemp(".txt", f"kvshim-report-{utc(time.time())[:10]}-", folder)
            file = Path(name)
        else:
            fd = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            with os.fdopen(fd, "w", encoding="utf-8") as opened:
                opened.write(text)
        except OSError:
            file.unlink()
            raise
    return file


def _is_inside(path: Path, folder: Path) -> bool:
    return Path(os.path.realpath(path)).is_relative_to(os.path.realpath(folder))


def _status(data_dir: Path) -> Iterator[str]:
    if is_service_data_dir(data_dir):
        shown = "--property=ActiveState,SubState,Result,ExecMainStatus,NRestarts"
        yield from _output("systemctl", "show", shown, UNIT)
    try:
        status = ask_node(data_dir)
    except NotRunning as error:
        raise explained(error, data_dir) from None
    yield from (*status_text.lines(status, shows_all=True), "", json.dumps(to_json(status)))


def _listing(data_dir: Path) -> Iterator[str]:
    yield str(data_dir.absolute())
    paths = [data_dir, *sorted(data_dir.iterdir()), *sorted(data_dir.glob("*/*"))]
    for path in paths[:LINES_MAX]:
        with suppress(FileNotFoundError):  # a running node deletes files
            found = path.lstat()
            yield (
                f"{stat.filemode(found.st_mode)} {found.st_uid}:{found.st_gid}"
                f" {found.st_size:>12} {utc(found.st_mtime)} {path.relative_to(data_dir)}"
            )


def _disk(data_dir: Path) -> Iterator[str]:
    folder = existing(data_dir)
    free, size = disk_usage(folder)
    access = "read-only" if is_read_only(folder) else "writable"
    yield f"{format_size(free)} free of {format_size(size)}, {access}"
    with suppress(OSError):  # only Linux tells
        above = [each for each in read_mounts() if folder.resolve().is_relative_to(each.point)]
        # Not the source or the options, which may hold a share's password.
        yield from (f"{each.kind} on {each.point}" for each in above)


def _memory(process: Path | None) -> Iterator[str]:
    for file in (Path("/proc/meminfo"), *([process / "status"] if process else [])):
        yield from (" ".join(line.split()) for line in _MEMORY.findall(_text(file)))
    for name in ("memory.max", "memory.current", "memory.events"):  # a container's own
        if words := _text(Path("/sys/fs/cgroup", name)).split():
            yield f"{name}: {' '.join(words)}"


def _clock() -> Iterator[str]:
    yield f"Time: {utc(time.time())}, zone {time.strftime('%Z %z')}"
    yield f"Load: {' '.join(f'{load:.2f}' for load in os.getloadavg())}, on {os.cpu_count()} CPUs"
    yield from (f"Uptime: {each} s" for each in _text(Path("/proc/uptime")).split()[:1])
    yield from _output("timedatectl", "show", "--property=NTP", "--property=NTPSynchronized")


def _logs(
    data_dir: Path, process: Path | None, settings: NodeSettings, given: list[str] | None
) -> Iterator[str]:
    logs = {"--log": given or []}
    if is_service_data_dir(data_dir):
        how = (f"--lines={LINES_MAX}", "--output=short-iso", "--no-pager", "--quiet")
        logs["the journal"] = _output("journalctl", "--unit", UNIT, *how)
    outputs = parse_strings(settings.texts.get("log-outputs", ""))
    files = {name: settings.path(name) for name in outputs if not name.startswith("/dev/")}
    for name, path in (files | ({"stderr": process / "fd/2"} if process else {})).items():
        with suppress(OSError):
            if is_file(path):  # reading a pipe would take lines from its reader
                with path.open("rb") as opened:
                    logs[name] = _tail(opened)
    if not any(logs.values()):
        raise KvshimError(_NO_LOG)
    for name, lines in logs.items():
        yield from (f"From {name}:", *lines) if lines else ()


def _tail(log: BinaryIO) -> list[str]:
    """The last whole lines: a part of a line may hold a secret without its name."""
    if log.seekable():
        log.seek(max(0, log.seek(0, os.SEEK_END) - 2 * _TAIL_BYTES))
    data = b""
    while more := log.read(_TAIL_BYTES):
        data = (data + more)[-2 * _TAIL_BYTES :]
    if len(data) > _TAIL_BYTES:
        data = data[-_TAIL_BYTES:].partition(b"\n")[2]
    return [line.decode(errors="replace") for line in data.splitlines()[-LINES_MAX:]]


def _text(path: Path) -> str:
    with suppress(OSError):
        return path.read_text(errors="replace")
    return ""


def _output(*command: str) -> list[str]:
    """The lines that a command prints; none on a system without that program."""
    with suppress(OSError, subprocess.TimeoutExpired):
        done = subprocess.run(command, capture_output=True, timeout=5, check=False)
        return done.stdout.decode(errors="replace").splitlines()
    return []
