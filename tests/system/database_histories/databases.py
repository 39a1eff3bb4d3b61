"""The PostgreSQL servers of a history, and what an administrator does with them."""

import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg

from tests.support.ports import free_ports
from tests.support.postgres import Postgres
from tests.support.waiting import wait_until
from tests.system.database_histories.model import Route, Timeline, Violation
from tests.system.database_histories.routes import NAME, open_route

KEY = re.compile(rb"key/[a-z]/\d+;")
STANDBY = "standby"
RESTORE_POINT = "before_the_mistake"
SECTIONS = ("pre-data", "data", "post-data")

TIMELINE = """
select system_identifier, left(pg_walfile_name(pg_current_wal_lsn()), 8) from pg_control_system()
"""


@dataclass(frozen=True, slots=True)
class BackupFiles:
    dump: Path
    disk: Path
    archive: Path
    """The WAL from the copy of the disk up to `RESTORE_POINT`."""
    system: int


def query(server: Postgres, statement: str) -> list[tuple[Any, ...]]:
    """Run a statement as the superuser, whose commits wait for no standby."""
    options = "-c synchronous_commit=local"
    with psycopg.connect(server.url(NAME), autocommit=True, options=options) as connection:
        cursor = connection.execute(statement, binary=True)
        return cursor.fetchall() if cursor.description else []


def keys_in(server: Postgres) -> frozenset[bytes]:
    """The keys that the server's log has entries for. No history is long enough to truncate it."""
    try:
        rows = query(server, "select body from kvshim.entries")
    except psycopg.errors.UndefinedTable:
        return frozenset()
    return frozenset(key for (body,) in rows for key in KEY.findall(body))


class Databases:
    """A primary, and at most one standby and one old primary, each on one of three ports."""

    def __init__(self, route: Route, stack: ExitStack) -> None:
        self._stack = stack
        self._directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="pg-")))
        self._directory.chmod(0o755)
        self.primary = self._owned(Postgres.from_template())
        self.standby: Postgres | None = None
        self.old: Postgres | None = None
        self._backups: list[BackupFiles] = []
        self._ports = [self.primary.port, *free_ports(2)]
        self._prepare(self.primary)
        self.route = open_route(route, self._ports, self.primary.port, self._directory)
        stack.callback(self.route.close)

    def timeline(self) -> Timeline:
        [(system, number)] = query(self.primary, TIMELINE)
        return Timeline(system, int(number, 16))

    def add_standby(self) -> None:
        self.standby = self._listed(self._owned(self.primary.standby(STANDBY)))

    def disconnect_standby(self) -> None:
        self.primary.wait_replayed(self.standby)
        self.standby.configure(primary_conninfo="")
        self.standby.reload()
        wait_until(lambda: not query(self.primary, "select 1 from pg_stat_replication"), 30)

    def promote(self) -> None:
        """Promote the standby, whatever the primary does."""
        self.remove_old()
        if not self.standby.running:
            self.standby.start()
        self.standby.promote()
        self.old, self.primary, self.standby = self.primary, self.standby, None
        self._announce()

    def remove_old(self) -> None:
        if self.old is not None:
            self.old.destroy()
        self.old = None

    def empty(self) -> None:
        self.primary.sql(f"drop database {NAME} (force)", f"create database {NAME} owner {NAME}")

    def back_up(self) -> None:
        """Make a dump, a copy of the disk, and a WAL archive that reaches a little further."""
        folder = self._directory / f"backup-{len(self._backups)}"
        folder.mkdir()
        files = BackupFiles(
            folder / "dump", folder / "disk", folder / "wal", self.timeline().system
        )
        shutil.copy(self.primary.dump(NAME), files.dump)
        copy = self._owned(self.primary.base_backup())
        shutil.move(copy.data, files.disk)
        query(self.primary, f"select pg_create_restore_point('{RESTORE_POINT}')")
        [(last,)] = query(self.primary, "select pg_walfile_name(pg_switch_wal())")
        files.archive.mkdir()
        for segment in self.primary.data.glob("pg_wal/" + "[0-9A-F]" * len(last)):
            if segment.name <= last:  # the server is still writing the others
                _copy(segment, files.archive)
        self._backups.append(files)

    def restore_dump(self, number: int, pause: Callable[[str], None]) -> None:
        """Drop, create and `pg_restore`, with a `pause` before each section."""
        self.empty()
        for section in SECTIONS:
            pause(section)
            try:
                self.primary.restore(self._backups[number].dump, NAME, f"--section={section}")
            except AssertionError as error:
                raise Violation("restore", f"pg_restore fails in {section}: {error}") from None

    def replace_by_new_server(self) -> None:
        """Lose all servers, and start one with a new system identifier and an empty database."""
        server = self._owned(Postgres.create())
        self._prepare(server)
        self.lose_all()
        self.primary = self._listed(server)
        self._announce()

    def lose_all(self) -> None:
        for server in filter(None, (self.primary, self.standby, self.old)):
            server.terminate(30, signal.SIGQUIT)
        self.remove_old()
        self.standby = None

    def restore_disk(self, number: int) -> None:
        self._put_back(number)
        self.primary.start()
        self._announce()

    def recover(self, number: int, *, shares_archive: bool) -> None:
        """Point-in-time recovery. Without a shared archive it may repeat a timeline's number."""
        files = self._backups[number]
        self._put_back(number)
        command = f"cp {files.archive}/%f %p"
        if shares_archive:
            command += f" || cp {self._directory}/{files.system}-%f %p"
        (self.primary.data / "recovery.signal").touch()
        self.primary.configure(
            restore_command=command,
            recovery_target_name=RESTORE_POINT,
            recovery_target_timeline="current",
            recovery_target_action="promote",
        )
        self.primary.start()
        wait_until(lambda: query(self.primary, "select pg_is_in_recovery()") == [(False,)], 30)
        self.primary.configure(  # its standbys inherit them
            restore_command="", recovery_target_name="", recovery_target_timeline="latest"
        )
        self._announce()

    def _put_back(self, number: int) -> None:
        shutil.rmtree(self.primary.data)
        _copy(self._backups[number].disk, self.primary.data)

    def _announce(self) -> None:
        """Route to the primary, and archive the histories of its timelines."""
        self.route.lead_to(self.primary.port)
        system = self.timeline().system
        for history in self.primary.data.glob("pg_wal/*.history"):
            shutil.copyfile(history, self._directory / f"{system}-{history.name}")

    def _listed(self, server: Postgres) -> Postgres:
        """Move a server to a free port of the URL."""
        used = {other.port for other in (self.primary, self.standby, self.old) if other}
        server.stop()
        server.port = next(port for port in self._ports if port not in used)
        server.start()
        return server

    def _owned(self, server: Postgres) -> Postgres:
        self._stack.callback(server.destroy)
        return server

    @staticmethod
    def _prepare(server: Postgres) -> None:
        server.sql(f"create role {NAME} login", f"create database {NAME} owner {NAME}")


def _copy(source: Path, target: Path) -> None:
    """Copy a file or a folder with its owner."""
    subprocess.run(["cp", "-a", source, target], check=True)
