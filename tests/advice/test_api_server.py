"""A node may not import `kvshim.host`, so its advice has a table of its own."""

import pytest

from kvshim.advice.api_server import CONTROL_PLANES
from kvshim.host.distributions import DISTRIBUTIONS


@pytest.mark.parametrize("kind", DISTRIBUTIONS)
def test_advice_names_the_unit_of_each_distribution(kind):
    assert CONTROL_PLANES[kind].unit == DISTRIBUTIONS[kind].unit
