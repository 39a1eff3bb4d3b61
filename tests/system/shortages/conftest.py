from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.shortages.shortages import Descriptors, Shortage, Space, Threads, Unreadable


@pytest.fixture(params=[Threads, Descriptors, Space, Unreadable])
def shortage(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Shortage]:
    """Each kind of shortage in turn."""
    made: Shortage = request.param(tmp_path / "home")
    made.home.mkdir()
    with made.prepared():
        yield made
