"""Histories need PostgreSQL and PgBouncer."""

import pytest

from tests.support.databases import NO_POSTGRES
from tests.support.postgres import find_programs
from tests.system.database_histories.routes import PGBOUNCER


@pytest.fixture(autouse=True)
def _needs_programs() -> None:
    if find_programs() is None:
        pytest.skip(NO_POSTGRES)
    if PGBOUNCER is None:
        pytest.skip("needs PgBouncer")
