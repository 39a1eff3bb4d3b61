"""Every spelling that etcd reads gives the same configuration as the usual one."""

from pathlib import Path

import pytest

from kvshim.config.settings import NoticeKind
from tests.config.helpers import config_of, loaded, refusal
from tests.config.spellings import EQUAL_ADDRESSES, SPELLINGS, command_line, naming


@pytest.mark.parametrize(("spelling", "usual"), SPELLINGS.items())
def test_spelling_means_the_same_as_the_usual_one(spelling: str, usual: str, tmp_path: Path):
    assert config_of(*command_line(spelling, tmp_path)) == config_of(*command_line(usual, tmp_path))


@pytest.mark.parametrize(("advertised", "named"), EQUAL_ADDRESSES)
def test_initial_cluster_may_spell_an_address_otherwise(advertised, named, tmp_path: Path):
    ((_, urls),) = config_of(*command_line(naming(advertised, named), tmp_path)).initial_cluster
    assert [str(url) for url in urls] == [named.lower()]


@pytest.mark.parametrize(
    "spelling",
    [
        "quota-backend-bytes: 1.5",
        "quota-backend-bytes: 1e999",
        "snapshot-count: -1.0",
        "snapshot-count: 77\nsnapshot-count: 7.8e1",
        "proxy: true",
        "force-new-cluster: y",
        naming("http://[::1]:1", "http://[::2]:1"),
    ],
)
def test_other_values_in_these_spellings_are_refused(spelling: str, tmp_path: Path):
    refusal(*command_line(spelling, tmp_path))


@pytest.mark.parametrize("spelling", ["enable-v2: true", "ETCD_ENABLE_V2=yes", "--enable-v2"])
def test_api_v2_is_a_warning(spelling: str, tmp_path: Path):
    (notice,) = loaded(*command_line(spelling, tmp_path)).notices
    assert notice.kind is NoticeKind.NO_EFFECT


@pytest.mark.parametrize("line", ["Data-Dir: elsewhere", "Name: other"])
def test_data_stays_in_use_where_0_2_0_ignored_a_key(line: str, tmp_path: Path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("etcd.yml").write_text(line)
    assert config_of(["--config-file=etcd.yml"]).data_dir != Path("default.kvshim")
    Path("default.kvshim").mkdir()
    Path("default.kvshim/raft.db").touch()
    found = loaded(["--config-file=etcd.yml"])
    assert found.config.data_dir == Path("default.kvshim")
    assert [notice.kind for notice in found.notices] == [NoticeKind.UNRECOGNIZED_KEY]
