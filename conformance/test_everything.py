"""Every row of `bench.everything` works on both servers, at a small size. None is judged."""

import pytest

from bench.everything.__main__ import GROUPS, SERVERS, measure
from bench.everything.objects import workload


@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", SERVERS)
@pytest.mark.parametrize("group", GROUPS, ids=lambda group: group.name)
def test_every_row_gets_the_right_answers(group, kind, tmp_path):
    costs = dict(measure(group, kind, workload(150), tmp_path, only=""))
    assert list(costs) == [f"{group.name}: {row.name}" for row in group.rows[kind] if row.name]
    assert [name for name, cost in costs.items() if cost is None] == []
