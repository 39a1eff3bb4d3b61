"""One PostgreSQL under Patroni, from Debian's packages, with processes of the user postgres.

It owns Patroni's process, which owns PostgreSQL. `kill` ends both, like the loss of a machine.
Blocking code for tests.
"""

import json
import os
import shutil
import signal
import subprocess
import urllib.error
import urllib.request
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.support.ports import free_ports
from tests.support.process import Server
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster

PROGRAM = Path("/usr/bin/patroni")
POSTGRES = Path("/usr/lib/postgresql")
USER = "postgres"
PASSWORD = "only-on-loopback"

# The shortest time that Patroni accepts: a lost primary is replaced after `ttl`.
TTL_SECONDS, LOOP_SECONDS, RETRY_SECONDS = 20, 2, 5


def missing() -> str:
    """What has to be installed first; empty if nothing is missing."""
    if PROGRAM.exists() and any(POSTGRES.glob("*/bin/postgres")) and os.geteuid() == 0:
        return ""
    return "needs root and Debian's packages: apt-get install postgresql patroni"


@dataclass(slots=True)
class Database(Server):
    """A name, a directory of the user postgres, two ports, and the addresses of Patroni's store."""

    name: str
    directory: Path
    stores: Sequence[str]
    synchronous: bool = False
    """The primary waits for its replica, so that a failover loses nothing."""
    ports: list[int] = field(default_factory=lambda: free_ports(2))

    @property
    def log(self) -> Path:
        return self.directory / "patroni.log"

    def start(self) -> None:
        """Patroni creates the database, copies it from the primary, or continues with its own."""
        self.directory.mkdir(parents=True, exist_ok=True)
        config = self.directory / "patroni.json"  # JSON is valid YAML
        config.write_text(json.dumps(self._config()))
        shutil.chown(self.directory, USER, USER)
        self.spawn(
            [PROGRAM, config],
            cwd=self.directory,
            user=USER,
            group=USER,
            extra_groups=[],
            env={"PATH": os.environ["PATH"], "HOME": str(self.directory), "LC_ALL": "C.UTF-8"},
            start_new_session=True,
        )

    def stop(self) -> None:
        """Send SIGTERM: Patroni stops PostgreSQL and gives up the leadership."""
        self.terminate(30)

    def kill(self) -> None:
        """Send SIGKILL to Patroni, and to PostgreSQL with all its children."""
        if self.running:
            for pid in (self.pid, *self._postgres()):
                os.kill(pid, signal.SIGKILL)
        Server.kill(self)

    def role(self) -> str:
        """`master`, `replica`, or nothing while it is not running."""
        page = self._get("/patroni")
        running = page.get("state") == "running"
        return str(page.get("role", "")) if running else ""

    def sql(self, statement: str) -> str:
        """The output of psql. Raises AssertionError if the server refuses."""
        done = subprocess.run(
            [
                *("psql", "--no-psqlrc", "--tuples-only", "--no-align", "--quiet"),
                "--host=127.0.0.1",
                f"--port={self.ports[0]}",
                f"--username={USER}",
                f"--command={statement}",
            ],
            env={"PATH": os.environ["PATH"], "PGPASSWORD": PASSWORD, "PGCONNECT_TIMEOUT": "5"},
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def report(self) -> str:
        return f"{self.name} is {self.role() or 'down'}; its log ends:\n{self.tail()}"

    def _postgres(self) -> list[int]:
        """The postmaster, which has its own session, and its children."""
        file = self.directory / "data" / "postmaster.pid"
        if not file.exists():
            return []
        postmaster = int(file.read_text().split()[0])
        children = Path(f"/proc/{postmaster}/task/{postmaster}/children")
        return [postmaster, *map(int, children.read_text().split())] if children.exists() else []

    def _get(self, path: str) -> dict[str, Any]:
        try:
            with urllib.request.urlopen(
                f"http://127.0.0.1:{self.ports[1]}{path}", timeout=2
            ) as got:
                return dict(json.loads(got.read()))
        except urllib.error.HTTPError as failure:
            return dict(json.loads(failure.read()))
        except OSError:
            return {}

    def _config(self) -> dict[str, Any]:
        [binaries, *_] = sorted(POSTGRES.glob("*/bin"), reverse=True)
        address = f"127.0.0.1:{self.ports[0]}"
        dynamic = {
            "ttl": TTL_SECONDS,
            "loop_wait": LOOP_SECONDS,
            "retry_timeout": RETRY_SECONDS,
            "synchronous_mode": self.synchronous,
            "postgresql": {"use_pg_rewind": True, "parameters": {"wal_log_hints": "on"}},
        }
        return {
            "scope": "users",
            "name": self.name,
            "restapi": {
                "listen": f"127.0.0.1:{self.ports[1]}",
                "connect_address": f"127.0.0.1:{self.ports[1]}",
            },
            "etcd3": {"hosts": list(self.stores)},
            "bootstrap": {"dcs": dynamic, "initdb": [{"encoding": "UTF8"}, "data-checksums"]},
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": str(self.directory / "data"),
                "bin_dir": str(binaries),
                "pgpass": str(self.directory / "pgpass"),
                "authentication": {
                    "superuser": {"username": USER, "password": PASSWORD},
                    "replication": {"username": "replicator", "password": PASSWORD},
                },
                "parameters": {"unix_socket_directories": str(self.directory)},
                "pg_hba": [
                    "host all all 127.0.0.1/32 scram-sha-256",
                    "host replication replicator 127.0.0.1/32 scram-sha-256",
                ],
            },
        }


FORM_SECONDS_MAX = 90.0
FAILOVER_SECONDS_MAX = TTL_SECONDS + 30.0


@dataclass(slots=True)
class Site:
    """The store and the two databases."""

    store: Cluster
    databases: list[Database]

    def primary(self) -> Database | None:
        roles = [(database, database.role()) for database in self.databases]
        leaders = [database for database, role in roles if role in ("master", "primary")]
        assert len(leaders) < 2, f"two primaries: {roles}"
        return leaders[0] if leaders else None

    def wait_primary(self, seconds: float, other_than: Database | None = None) -> Database:
        def look() -> Database | None:
            found = self.primary()
            return found if found is not other_than else None

        return wait_until(look, seconds, self.report, every=0.2)

    def wait_replica(self, database: Database, seconds: float, rows: int) -> None:
        """Wait until the database follows the primary and has all rows."""

        def look() -> bool | None:
            try:
                count = database.sql("select count(*) from deeds")
            except AssertionError:
                return None
            return (database.role() == "replica" and count == str(rows)) or None

        wait_until(look, seconds, self.report, every=0.2)

    def report(self) -> str:
        return "\n".join(database.report() for database in self.databases)
