"""The upgrade promise: the data of releases opens, and what the previous docs show still works."""

import pytest

pytest.register_assert_rewrite("tests.system.released.contents", "tests.system.released.store_sets")
