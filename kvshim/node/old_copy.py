"""A member that holds the last copy waits while an older copy covers its data directory.

It must not exit, since its service manager would start it on that copy. Nor can it keep running:
many of its threads open files by their paths. So it executes its program again, which ends them
all as a crash would, and passes on the lock and the covered directory. That process only waits,
and then starts the node. It keeps nothing open in the copy, or `umount` would fail.
Main thread.
"""

import asyncio
import os
import re
import sys
from contextlib import AsyncExitStack, ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.base.advice import ERROR_PREFIX, Step, printed
from kvshim.base.child_process import own_program
from kvshim.base.component import first_of
from kvshim.base.errors import KvshimError, StartupError
from kvshim.base.launch import COVERED_VARIABLE
from kvshim.base.periodic import next_tick
from kvshim.base.text import shell
from kvshim.cluster.operator.admin_server import AdminServer
from kvshim.cluster.operator.admin_socket import SOCKET_NAME
from kvshim.cluster.upkeep.disk_space import CHECK_SECONDS
from kvshim.config.model import Config
from kvshim.logs import LogEvent, NodeLog
from kvshim.node.python_output import python_output_logged
from kvshim.serving.http.waiting import health_pages
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.member_file import read_member
from kvshim.store.backend.own_files import LOCK_NAME, inside
from raft.interface import LogError
from raft.mounts import read_mounts
from raft.storage.entry_file import entries_path
from raft.storage.summary import summarize

_REASON: Final = "an older copy is mounted over the data directory: unmount it"


def identity_of(directory: Path) -> tuple[int, int, int] | None:
    """Whose data this is, if known. Clusters that began with the same flags have the same IDs."""
    with suppress(StartupError):
        if note := read_member(directory):
            return note.cluster_id, note.member_id, note.incarnation
    return None


def has_entry(directory: Path, index: int) -> bool:
    """Does the log provably reach `index`? A copy of a running node may be unreadable.

    SQLite writes beside a database even to read its WAL, so it gets a temporary copy.
    """
    log = directory.absolute() / RAFT_NAME
    with suppress(OSError, LogError, ImportError), ExitStack() as stack:
        import shutil  # both load three compression libraries
        import tempfile

        scratch = stack.enter_context(tempfile.TemporaryDirectory())
        for file in filter(os.path.exists, (log, wal_of(log))):
            shutil.copyfile(file, Path(scratch, file.name))
        entries_path(copy := Path(scratch, RAFT_NAME)).symlink_to(entries_path(log))
        found = summarize(copy)
        return found is not None and not found.damage and found.last_index >= index
    return False


def old_copy_error(directory: Path, covered_fd: int) -> KvshimError:
    """What has happened, and how to get the data back. `covered_fd` is the node's own directory."""
    path = directory.absolute()
    unmount = shell("umount", _new_mount_point(path, covered_fd) or path)
    return StartupError(
        f"an older copy of the data directory was mounted or moved onto {path}, and lacks"
        " acknowledged writes"
    ).with_advice(
        [
            Step("do not restart the node yet, since it would serve that copy"),
            Step("unmount it", unmount, condition="if it was mounted"),
            Step("put the earlier directory back", condition="otherwise"),
            Step("copy the directory again only while the node is stopped"),
        ]
    )


def _new_mount_point(path: Path, covered_fd: int) -> str:
    """Where the copy is mounted, which may be above `path`; empty if it is on the same mount."""
    with suppress(OSError), ExitStack() as stack:
        stack.callback(os.close, copy_fd := os.open(path, os.O_RDONLY))
        if (mount := _mount_id(copy_fd)) != _mount_id(covered_fd):
            for each in read_mounts():
                if each.id == mount and each.point != Path("/"):
                    return str(each.point)
    return ""


def _mount_id(descriptor: int) -> int | None:
    found = re.search(rb"mnt_id:\s*(\d+)", Path(f"/proc/self/fdinfo/{descriptor}").read_bytes())
    return int(found[1]) if found else None


def become_waiter(lock_fd: int, directory_fd: int) -> None:
    """Replace this process by one that calls `wait_for_unmount`. Raises `OSError`."""
    for descriptor in (lock_fd, directory_fd):
        os.set_inheritable(descriptor, True)  # noqa: FBT003
    command = [*own_program(), *sys.argv[1:]]
    os.execve(command[0], command, {**os.environ, COVERED_VARIABLE: f"{lock_fd},{directory_fd}"})


def wait_for_unmount(config: Config) -> None:
    """Refuse clients until the path leads to the node's own files again, and release their lock."""
    lock_fd, directory_fd = map(int, os.environ.pop(COVERED_VARIABLE).split(","))
    outputs = ("stderr" if inside(config.data_dir, [each]) else each for each in config.log.outputs)
    log = NodeLog(replace(config.log, outputs=tuple(dict.fromkeys(outputs))))
    try:
        with python_output_logged(log.logger):
            asyncio.run(_wait(config, log, lock_fd, directory_fd))
    finally:
        log.finish()
    os.close(directory_fd)
    os.close(lock_fd)


async def _wait(config: Config, log: NodeLog, lock_fd: int, covered_fd: int) -> None:
    """Certificates and the record of notifications are those in the covered directory."""
    covered = Path(f"/proc/self/fd/{covered_fd}")
    logger, error = log.logger, old_copy_error(config.data_dir, covered_fd)
    logger.error(LogEvent.OLD_COPY_MOUNTED, error=str(error))
    log.say(ERROR_PREFIX + error.finding, *printed(error.steps))
    async with AsyncExitStack() as stack:
        with suppress(KvshimError, OSError):  # nothing is worse than an exit
            await stack.enter_async_context(health_pages(config, covered, logger, _REASON))
        admin = AdminServer(config.data_dir / SOCKET_NAME, (), logger, lambda: error)
        await admin.start_read_only()
        stack.push_async_callback(admin.stop)
        jobs = [_uncovered(config.data_dir / LOCK_NAME, lock_fd)]
        if config.notify is not None:
            from kvshim.notifications.not_serving import LoneSender

            sender = LoneSender(config.notify, config.name, covered)
            jobs.append(sender.report_waiting(error, logger))
        await first_of(*jobs)


async def _uncovered(lock: Path, lock_fd: int) -> None:
    while True:
        with suppress(OSError):
            if os.path.samestat(os.fstat(lock_fd), os.stat(lock)):
                return
        await next_tick(CHECK_SECONDS)
