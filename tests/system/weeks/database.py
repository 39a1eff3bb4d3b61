"""PostgreSQL on a machine of its own at the members' switch, set up as docs/front-ends.md says."""

import shutil
from pathlib import Path

from tests.support.certs import write_timeless_certs
from tests.support.postgres import Postgres
from tests.system.weeks.machine import COPY, NAMES
from tests.system.weeks.network import Link, run

SHARED_MEMORY = Path("/dev/shm")
"""The week mounts its own. It holds the data too, since only root may reach the week's folder."""

PASSWORD = "only-for-this-week"
ACCESS = "local all postgres trust\nhostssl kvshim kvshim all scram-sha-256\n"
HASTY = {"synchronous_commit": "off", "wal_writer_delay": "10s"}
"""A crash then loses the newest commits, unless kvshim has overridden this as it promises."""


class DatabaseMachine:
    def __init__(self, home: Path, logs: Path) -> None:
        assert not logs.is_relative_to(SHARED_MEMORY), f"keep the logs outside {SHARED_MEMORY}"
        run("mount", "-t", "tmpfs", "database", SHARED_MEMORY)
        home.mkdir()
        self.link = Link(home / "network", len(NAMES + COPY) + 1)
        self.server = server = Postgres.create(SHARED_MEMORY, **HASTY)
        server.sql(
            f"create role kvshim login password '{PASSWORD}'", "create database kvshim owner kvshim"
        )
        server.stop()
        ca = self._require_tls(home)
        server.log = logs / "postgres.txt"
        self.start()
        url = f"postgresql://kvshim:{PASSWORD}@{self.link.peer_host}:{server.port}/kvshim"
        self.url_file = home / "url"
        self.url_file.touch(0o600)
        self.url_file.write_text(f"{url}?sslrootcert={ca}\n")

    def start(self) -> None:
        self.server.start("*", self.link.enter)

    def _require_tls(self, home: Path) -> Path:
        """Returns the CA's file."""
        host, data = self.link.peer_host.strip("[]"), self.server.data
        ca, files = write_timeless_certs(home, [host], [host])
        for file, name in zip(files[host], ("server.crt", "server.key"), strict=True):
            shutil.chown(shutil.copy(file, data / name), data.owner())
        (data / "pg_hba.conf").write_text(ACCESS)
        self.server.configure(ssl="on")
        return ca
