"""A PostgreSQL server for tests, in a temporary directory. It refuses to run as root."""

import atexit
import functools
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from tests.support.ports import free_ports
from tests.support.process import Server
from tests.support.waiting import wait_until

SETTINGS = {
    "fsync": "off",  # the machine does not lose power in a test
    "max_connections": "60",
    "shared_buffers": "16MB",
    "log_min_messages": "warning",
    "wal_keep_size": "64MB",  # a standby that was stopped can catch up
    "wal_retrieve_retry_interval": "100ms",
}


def find_programs() -> Path | None:
    """The folder of `postgres`; None if it is not installed."""
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
    on_path = shutil.which("postgres")
    return found[-1].parent if found else Path(on_path).parent if on_path else None


def _other_user() -> str:
    """The user that runs the server. Debian's package creates one, conda-forge's does not."""
    names = {entry.pw_name for entry in pwd.getpwall()}
    return "postgres" if "postgres" in names else "nobody"


def url_of(*servers: Postgres, database: str = "postgres", user: str = "postgres") -> str:
    """The URL that lists these servers."""
    hosts = ",".join(f"127.0.0.1:{server.port}" for server in servers)
    return f"postgresql://{user}@{hosts}/{database}"


@functools.cache
def _template() -> Postgres:
    """A server that never starts. Small WAL segments make its copies cheap."""
    server = Postgres._empty()
    atexit.register(server.destroy)
    server._initdb("--wal-segsize=1")
    return server


class Postgres(Server):
    """A server on a port of localhost, and on a socket in its directory."""

    def __init__(self, directory: Path, programs: Path, user: str | None) -> None:
        super().__init__(directory / "log")
        self.directory = directory
        self.port = free_ports(1)[0]
        self._programs = programs
        self._user = user

    @classmethod
    def create(cls, parent: Path | None = None, **settings: str) -> Self:
        """Start a server with a new system identifier, in a temporary directory or in `parent`."""
        server = cls._empty(parent)
        with server._destroyed_on_failure():
            server._initdb()
            server.configure(**(SETTINGS | settings))
            server.start()
        return server

    @classmethod
    def from_template(cls, **settings: str) -> Self:
        """A cheaper `create`: all such servers of a process share one system identifier."""
        server = cls._empty()
        with server._destroyed_on_failure():
            subprocess.run(["cp", "-a", _template().data, server.data], check=True)
            server.configure(**(SETTINGS | settings))
            server.start()
        return server

    @classmethod
    def _empty(cls, parent: Path | None = None) -> Self:
        programs = find_programs()
        assert programs is not None
        user = _other_user() if os.getuid() == 0 else None
        directory = Path(tempfile.mkdtemp(prefix="pg-", dir=parent))
        if user is not None:
            os.chown(directory, pwd.getpwnam(user).pw_uid, -1)
        return cls(directory, programs, user)

    @property
    def data(self) -> Path:
        """The data directory."""
        return self.directory / "data"

    def url(self, database: str = "postgres", user: str = "postgres") -> str:
        """The URL of a database, over TCP."""
        return url_of(self, database=database, user=user)

    def configure(self, **settings: str) -> None:
        """Add settings. They apply after the next start or `reload`."""
        with (self.data / "postgresql.conf").open("a") as file:
            file.writelines(f"{name} = '{value}'\n" for name, value in settings.items())

    def start(self, host: str = "127.0.0.1", enter: Sequence[str] = ()) -> None:
        """Start the server and wait until it answers. `enter` is a prefix, such as `nsenter`."""
        command = [self._programs / "postgres", "-D", self.data]
        command += ["-p", str(self.port), "-k", self.directory, "-h", host]
        self.spawn([*enter, *self._as_user, *command], cwd=self.directory)
        ask = self._command("pg_isready", "-q")
        socket = self.directory / f".s.PGSQL.{self.port}"
        self.wait_started(
            lambda: socket.exists() and subprocess.run(ask, check=False).returncode == 0, 30
        )

    @property
    def _as_user(self) -> list[str]:
        """Prefix that changes the user: `subprocess` would fork for it, which breaks gRPC."""
        ids = f"--reuid={self._user}", f"--regid={self._user}"
        return ["setpriv", *ids, "--init-groups"] if self._user else []

    def stop(self, how: signal.Signals = signal.SIGINT) -> None:
        """End the server. SIGINT closes connections and writes everything, SIGQUIT is a crash."""
        self.send_signal(how)
        self.wait_exit(30)

    def reload(self) -> None:
        """Let the server read its settings again."""
        self.send_signal(signal.SIGHUP)

    def fail_over(self) -> None:
        """Restart like a promoted replica: on the next timeline, with all data."""
        self.stop()
        (self.data / "recovery.signal").touch()
        self.configure(restore_command="/bin/false")
        self.start()
        wait_until(lambda: self.sql("select pg_is_in_recovery()") == "f", 30)

    def base_backup(self) -> Self:
        """A stopped copy of this running server. Started as it is, it is on the same timeline."""
        copy = self._empty()
        with copy._destroyed_on_failure():
            command = self._command("pg_basebackup", "--no-sync", "--no-manifest", "-c", "fast")
            subprocess.run(
                [*self._as_user, *command, "-D", copy.data], check=True, cwd=copy.directory
            )
            copy.configure(synchronous_standby_names="", primary_conninfo="")
        return copy

    def stale_replica(self) -> Self:
        """Start a replica that has all data of this moment, and gets nothing more."""
        replica = self.base_backup()
        with replica._destroyed_on_failure():
            (replica.data / "standby.signal").touch()
            replica.start()
        return replica

    def standby(self, name: str) -> Self:
        """Start an asynchronous standby, and wait until it streams. `name` is an SQL identifier."""
        standby = self.base_backup()
        with standby._destroyed_on_failure():
            source = f"host=127.0.0.1 port={self.port} user=postgres application_name={name}"
            standby.configure(primary_conninfo=source)
            (standby.data / "standby.signal").touch()
            standby.start()
            wait_until(lambda: self._replication("state", name) == "streaming", 30, standby.tail)
        return standby

    def promote(self) -> None:
        """Make this standby a primary on the next timeline. The old primary is not told."""
        assert self.sql("select pg_promote()") == "t", self.tail()

    def set_synchronous(self, name: str) -> None:
        """Let commits wait for the standby `name`, or for none if it is empty.

        Waits until that is in effect, so a named standby must be running.
        """
        self.configure(synchronous_standby_names=name)
        self.reload()
        wait_until(lambda: self.sql("show synchronous_standby_names") == name, 30, self.tail)
        if name:
            wait_until(lambda: self._replication("sync_state", name) == "sync", 30, self.tail)
        # Backends learn it from the checkpointer, which reads its settings before a checkpoint.
        self.sql("checkpoint")

    def wait_replayed(self, standby: Postgres) -> None:
        """Wait until `standby` has all that is committed here now."""
        position = self.sql("select pg_current_wal_flush_lsn()")
        replayed = f"select pg_last_wal_replay_lsn() >= '{position}'"
        wait_until(lambda: standby.sql(replayed) == "t", 30, standby.tail)

    def dump(self, database: str = "postgres") -> Path:
        """Run `pg_dump -Fc`. The file is removed with this server."""
        path = self.directory / f"{len(list(self.directory.glob('*.dump')))}.dump"
        self._client("pg_dump", "-Fc", "--no-sync", "-f", str(path), database)
        return path

    def restore(self, path: Path, database: str = "postgres", *options: str) -> None:
        """Run `pg_restore` into an existing database, and fail at its first error."""
        self._client("pg_restore", "--exit-on-error", *options, "-d", database, str(path))

    def sql(self, *statements: str, database: str = "postgres") -> str:
        """Run each statement in its transaction. Returns psql's output, without headings."""
        arguments = [part for statement in statements for part in ("-c", statement)]
        return self._client("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-d", database, *arguments)

    def destroy(self) -> None:
        """End the server and remove its files."""
        self.terminate(30, signal.SIGQUIT)
        shutil.rmtree(self.directory, ignore_errors=True)

    close = destroy

    @contextmanager
    def _destroyed_on_failure(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            self.destroy()
            raise

    def _command(self, program: str, *arguments: str) -> list[str]:
        where = ["-h", str(self.directory), "-p", str(self.port), "-U", "postgres"]
        return [str(self._programs / program), *where, *arguments]

    def _client(self, program: str, *arguments: str) -> str:
        command = self._command(program, *arguments)
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def _replication(self, column: str, name: str) -> str:
        return self.sql(
            f"select {column} from pg_stat_replication where application_name = '{name}'"
        )

    def _initdb(self, *options: str) -> None:
        command = [self._programs / "initdb", "-D", self.data, "--no-sync", "-A", "trust"]
        command += ["-U", "postgres", "-E", "UTF8", "--locale=C", *options]
        subprocess.run(
            [*self._as_user, *command], check=True, cwd=self.directory, stdout=subprocess.DEVNULL
        )
