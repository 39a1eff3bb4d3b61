"""A cluster whose members each have a loop disk: cuts their power, and checks what is left.

After a cut a member is started by its usual command line, and nothing else is done for it. Called
from the test's thread.
"""

import json
import os
import platform
import random
import shutil
import signal
import struct
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

import apsw
import grpc

from kvshim.logs import LogEvent
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.wal_mark import marks_behind
from raft.storage.database import has_content
from raft.storage.entry_file import entries_path
from tests.support.ports import free_ports
from tests.support.process import START_SECONDS_MAX
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import PORTS_EACH, Cluster
from tests.system.cluster.joined_nodes import command
from tests.system.cluster.member import Member
from tests.system.real_cuts.boot import in_boot, reboot
from tests.system.real_cuts.disk import LoopDisk, Writeback
from tests.system.real_cuts.load import Job, Load, Rounds, usual_chores

WATCH_SECONDS = 0.001
PWRITE = "18" if platform.machine() == "x86_64" else "68"
"""The number of the system call; 68 on arm64 and RISC-V."""


class Refused(AssertionError):
    """After a power cut a member did not start, or took the cut for damage."""


class Lost(AssertionError):
    """After a power cut an acknowledged write is missing, or the members differ."""


@dataclass(slots=True)
class Machine(Member):
    """A member with its data on a loop disk. Its log is outside, and survives a cut."""

    disk: LoopDisk = field(init=False)
    subcommand: Sequence[str] = ()
    peer_flags: Sequence[str] | None = None
    """If set, they replace the flags that form a cluster as etcd does."""
    log_checked: int = 0

    @property
    def data_dir(self) -> Path:
        return self.disk.root / "data"

    @property
    def boot_file(self) -> Path:
        """Its boot id, after the first cut."""
        return self.directory / "boot_id"

    @property
    def entries(self) -> Path:
        return entries_path(self.data_dir.resolve() / RAFT_NAME)

    def command(self, initial_cluster: str, state: str) -> list[str]:
        program, *flags = Member.command(self, initial_cluster, state)
        if self.peer_flags is not None:
            others = (flag for flag in flags if not flag.startswith(("--initial", "--listen-peer")))
            flags = [*others, *self.peer_flags]
        boot = in_boot(self.boot_file) if self.boot_file.exists() else ()
        # In a process group of its own, with the process that uploads its backups.
        return ["setsid", *boot, program, *self.subcommand, *flags]

    def signal_kill(self) -> None:
        """Send SIGKILL without waiting: an fsync under way may not end before the cut."""
        if self.process is not None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)

    def kill(self) -> None:
        self.signal_kill()
        Member.kill(self)

    def require_running(self) -> None:
        """Raise `Refused` if the process has ended with an error."""
        if self.process is not None and (code := self.process.poll()):
            raise Refused(f"{self.name} ended with {code}: {self.tail()}")

    def serves(self) -> bool:
        """Does it answer a linearizable read? Raises `Refused`."""
        self.require_running()
        with suppress(grpc.RpcError), client(self.target) as etcd:
            return bool(etcd.range(b"/").header.revision)
        return False

    def frames_overtaken(self) -> int:
        """How many frames of the store's WAL were copied, if it has grown since; else 0.

        The offsets are those of mxFrame and nBackfill in sqlite.org/walformat.html.
        """
        for index in self.data_dir.glob("kv-*.db-shm"):
            with index.open("rb") as file:
                frames, copied = struct.unpack("=16xI76xI", file.read(100))
            if 0 < copied < frames:
                return copied
        return 0

    def freeze_before_sync(self) -> range | None:
        """Stop the process if it has just written to its log; returns the bytes not yet synced."""
        self.pause()
        os.waitid(os.P_PID, self.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        process = Path(f"/proc/{self.pid}")
        for thread in process.glob("task/*/syscall"):
            with suppress(OSError):
                number, *arguments = thread.read_text().split()
                if number == PWRITE:
                    fd, _, size, offset = (int(argument, 16) for argument in arguments[:4])
                    if (process / "fd" / str(fd)).readlink() == self.entries:
                        return range(offset, offset + size)
        self.resume()
        return None

    def check_marks(self) -> None:
        """Raise `Refused` if a store lacks a checkpoint that counted as synced.

        A start tolerates that, for the directories of 0.2.0, which itself refuses them. Reading
        changes the -shm file, so this reads a copy.
        """
        for store in self.data_dir.glob("kv-*.db"):
            if not has_content(wal_of(store)):
                continue
            with tempfile.TemporaryDirectory(dir=self.directory) as scratch:
                copy = Path(shutil.copy(store, scratch))
                shutil.copy(wal_of(store), scratch)
                with closing(apsw.Connection(str(copy), flags=apsw.SQLITE_OPEN_READONLY)) as db:
                    behind = marks_behind(copy, db)
            if behind not in (0, 1):
                raise Refused(f"{store} is {behind} marks behind its WAL")

    def new_log_lines(self) -> list[dict[str, object]]:
        """The complete JSON lines since the last call."""
        text = self.log.read_bytes()[self.log_checked :] if self.log.exists() else b""
        text = text[: text.rfind(b"\n") + 1]
        self.log_checked += len(text)
        return [json.loads(line) for line in text.splitlines() if line.startswith(b"{")]


class Site(Cluster):
    """`count` machines, none of them started, and one more disk for their backups."""

    members: list[Machine]

    def __init__(
        self,
        directory: Path,
        file_system: str,
        count: int,
        writers: int,
        choices: random.Random,
        *flags: str,
    ) -> None:
        self.choices = choices
        self.ledger = Rounds()
        self.cuts = 0
        self.events: Counter[str] = Counter()
        """How often the members logged each message."""
        self._last_logged: defaultdict[str, str] = defaultdict(str)
        self.writers = writers
        self._file_system = file_system
        self._chores = usual_chores(f"https://127.0.0.1:{free_ports(1)[0]}")
        with ExitStack() as on_error:
            self._disks = on_error.enter_context(ExitStack())
            self._backup_disk = self._new_disk(directory / "backups")
            self.backups = self._backup_disk.root / "backups"
            self.backups.mkdir()
            self._backup_disk.write_back(Writeback.METADATA, choices)
            flags += (f"--backup-to={self.backups}", "--backup-copy-interval=3s")
            super().__init__(count, directory, *flags)
            on_error.pop_all()

    def load(self) -> Load:
        """Writers and chores."""
        return Load(self.ledger, self.targets(), self.writers, self._chores)

    def writers_alone(self, *chores: Job) -> Load:
        """Writers and these chores: no reader holds checkpoints back."""
        return Load(self.ledger, self.targets(), self.writers, chores)

    def wait_changes(self, machine: Machine, count: float, until: Callable[[], bool]) -> None:
        """Wait until a machine's files were seen to change `count` times, or `until` is true.

        Unlike a delay, this finds the steps of a start or a stop on a machine of any speed.
        """
        seen = machine.disk.state()

        def is_time() -> bool:
            nonlocal seen, count
            before, seen = seen, machine.disk.state()
            count -= seen != before
            return count <= 0 or not machine.running or until()

        wait_until(is_time, START_SECONDS_MAX, self.log_tails, every=WATCH_SECONDS)

    def cut_power(self, machines: Sequence[Machine], writeback: Writeback | None = None) -> None:
        """Cut the power of these machines at once, and mount their disks again."""
        disks = [machine.disk for machine in machines]
        if len(machines) == len(self.members):
            disks.append(self._backup_disk)
        for machine in machines:
            machine.require_running()
        for machine in machines:  # without power, no process sees its disk fail
            machine.signal_kill()
        writeback = writeback or self.choices.choice([Writeback.NOTHING, *Writeback])
        pages = random.Random(self.choices.random())
        for disk in disks:
            disk.write_back(writeback, pages)
            disk.cut()
        self.cuts += 1
        for machine in machines:
            machine.kill()
        for disk in disks:
            disk.power_on()
        for machine in machines:
            reboot(machine.boot_file)
            machine.check_marks()

    def power_on(self) -> None:
        """Start the members that are off. One that has ended by itself is not started again."""
        for machine in self.members:
            if machine.process is None:
                self.restart(machine)

    def wait_serving(self) -> None:
        """Start the members that are off, and wait until all serve. Raises `Refused`."""
        self.power_on()
        wait_until(
            lambda: all([machine.serves() for machine in self.members]),
            START_SECONDS_MAX,
            lambda: Refused(f"not all members serve:\n{self.log_tails()}"),
            every=0.1,
        )

    def wait_voters(self) -> None:
        """Wait until all members vote: those that join become voters a little later."""

        def all_vote() -> bool:
            return all((status := m.status()) and not status.isLearner for m in self.members)

        wait_until(all_vote, START_SECONDS_MAX, self.log_tails)

    def check(self) -> None:
        """Start the members that are off, and check them all. Raises `Refused`, `Lost`."""
        self.wait_serving()
        machine = self.choices.choice(self.members)
        with client(machine.target) as etcd:
            if lost := self.ledger.lost(etcd.list_prefix(b"/")):
                raise Lost(f"{machine.name} has lost {len(lost)} writes, such as {lost[:3]}")
            if alarms := etcd.alarm(0).alarms:
                raise Refused(f"alarms are active: {alarms}")
            self._check_hashes()
            self.ledger.next_round(etcd)
        self._check_logs()

    def check_backups(self) -> None:
        """End the members. If they have reported a full backup, a restore must succeed.

        A log that overflowed leaves a gap, which only the next full backup ends (docs/backups.md).
        """

        def is_in_gap() -> bool:
            self._check_logs()
            copied = self._last_logged[LogEvent.BACKUP_COPIED]
            return bool(copied) and copied < self._last_logged[LogEvent.BACKUP_TIMELINE]

        wait_until(lambda: not is_in_gap(), START_SECONDS_MAX, self.log_tails)
        super().close()
        if self.events[LogEvent.BACKUP_COPIED]:
            target = self._backup_disk.root / "restored"
            command("restore", f"--from={self.backups}", f"--data-dir={target}")

    def close(self) -> None:
        try:
            super().close()
        finally:
            self._disks.close()

    def _check_hashes(self) -> None:
        def hashes() -> set[tuple[int, int]] | None:
            with suppress(grpc.RpcError):
                self.wait_same_revision()
                # At a revision that was just compacted, members answer what they remember of that.
                found = set(self.hashes(0))
                # A compaction whose client is gone may still be on its way.
                return found if len({compacted for _, compacted in found}) == 1 else None
            return None

        if len(found := wait_until(hashes, START_SECONDS_MAX, self.log_tails)) > 1:
            raise Lost(f"the members differ: {found}")

    def _check_logs(self) -> None:
        for machine in self.members:
            for line in machine.new_log_lines():
                event = str(line["msg"])
                self.events[event] += 1
                self._last_logged[event] = max(self._last_logged[event], str(line["ts"]))
                if line["level"] not in ("info", "warn") or "damage" in str(line["msg"]):
                    raise Refused(f"{machine.name} took a power cut for a fault: {line}")

    def _new_member(self, name: str) -> Machine:
        port, peer, _, metrics = free_ports(PORTS_EACH)
        directory = self.directory / name
        machine = Machine(self.kind, name, directory, port, peer, peer, metrics, self._flags)
        machine.disk = self._new_disk(directory)
        return machine

    def _new_disk(self, directory: Path) -> LoopDisk:
        disk = LoopDisk(directory, self._file_system)
        self._disks.callback(disk.close)
        return disk
