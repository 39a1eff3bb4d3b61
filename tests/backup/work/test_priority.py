"""A backup process does not keep its node's protection from the OOM killer."""

import pytest

from kvshim.backup.work import priority


@pytest.mark.parametrize(("inherited", "expected"), [("-900", "0"), ("500", "500")])
def test_oom_score_is_raised_and_never_lowered(tmp_path, monkeypatch, inherited, expected):
    (score := tmp_path / "oom_score_adj").write_text(inherited)
    monkeypatch.setattr(priority, "_OOM_SCORE", score)
    priority.reset_oom_score()
    assert score.read_text() == expected
