"""The upgrade promise: the data and the public surface of released versions keep working."""

import pytest

pytest.register_assert_rewrite("tests.system.released.contents", "tests.system.released.store_sets")
