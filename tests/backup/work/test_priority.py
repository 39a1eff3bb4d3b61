"""A backup process does not keep its node's protection from the OOM killer."""

import pytest

from kvshim.backup.work import priority


@pytest.mark.parametrize(("inherited", "expected"), [("-900", "0"), ("500", "500")])
def test_oom_score_is_raised_and_never_lowered(tmp_path, monkeypatch, inherited, expected):
    (score := tmp_path / "oom_score_adj").write_text(inherited)
    monkeypatch.setattr(priority, "_OOM_SCORE", score)
    monkeypatch.setattr(priority, "_CGROUPS", tmp_path)
    priority.reset_oom_score()
    assert score.read_text() == expected


@pytest.mark.parametrize(
    ("own", "group", "setting", "expected"),
    [
        ("0::/", ".", "1", "-997"),
        ("0::/pod/etcd", "pod/etcd", "1", "-997"),
        ("0::/pod/etcd", "pod", "1", "-997"),
        ("0::/pod/etcd", "pod/etcd", "0", "0"),
        ("0::/service", "pod", "1", "0"),
        ("4:memory:/pod", "pod", "1", "0"),
    ],
)
def test_oom_score_stays_if_the_node_would_be_killed_too(
    tmp_path, monkeypatch, *, own, group, setting, expected
):
    (score := tmp_path / "oom_score_adj").write_text("-997")
    (tmp_path / "cgroup").write_text(f"{own}\n")
    (tmp_path / "pod/etcd").mkdir(parents=True)
    (tmp_path / group / "memory.oom.group").write_text(f"{setting}\n")
    monkeypatch.setattr(priority, "_OOM_SCORE", score)
    monkeypatch.setattr(priority, "_OWN_CGROUP", tmp_path / "cgroup")
    monkeypatch.setattr(priority, "_CGROUPS", tmp_path)
    priority.reset_oom_score()
    assert score.read_text() == expected
