"""Empty databases for tests of front ends, on one PostgreSQL for all tests of a process."""

import atexit
import itertools
import subprocess
from functools import cache

from tests.support.postgres import Postgres, find_programs

NO_POSTGRES = "needs PostgreSQL"

_numbers = itertools.count(1)


@cache
def shared() -> Postgres:
    """The shared server. It runs until the process ends."""
    server = Postgres.create()
    atexit.register(server.destroy)
    return server


def new_database() -> str:
    """Create an empty database. Returns its URL."""
    name = f"test_{next(_numbers)}"
    shared().sql(f"create database {name} strategy wal_log")
    return shared().url(name)


def copy_database(postgres: Postgres, source: str, target: str) -> None:
    """Create a database with the content of another one that is in use."""
    programs = find_programs()
    assert programs is not None
    where = ["-h", str(postgres.directory), "-p", str(postgres.port), "-U", "postgres"]
    postgres.sql(f"create database {target}")
    dumped = subprocess.run(
        [programs / "pg_dump", *where, source], check=True, stdout=subprocess.PIPE
    )
    loading = [programs / "psql", *where, "-Xq", "-v", "ON_ERROR_STOP=1", "-d", target]
    subprocess.run(loading, check=True, input=dumped.stdout, stdout=subprocess.DEVNULL)
