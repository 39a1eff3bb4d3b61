import pytest

from tests.support.hung_share import Share


@pytest.fixture
def share(tmp_path):
    with Share(tmp_path) as mounted:
        yield mounted
