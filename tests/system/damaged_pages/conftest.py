import shutil
from collections.abc import Iterator

import pytest

from tests.support.datastore import Kind
from tests.support.memory import directory_in_memory
from tests.system.damaged_pages.original import Original, write_original


@pytest.fixture(scope="package")
def original() -> Iterator[Original]:
    directory = directory_in_memory("damaged-pages")
    try:
        yield write_original(Kind.KVSHIM, directory)
    finally:
        shutil.rmtree(directory)
