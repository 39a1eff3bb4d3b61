"""The data directory of a node without --data-dir."""

from pathlib import Path

import pytest

from kvshim.config.errors import ConfigError
from kvshim.config.loading import load
from tests.config.helpers import config_of, loaded
from tests.support.messages import pattern, says, wording


@pytest.fixture(autouse=True)
def working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def make(folders):
    for folder in folders.split():
        Path(folder).mkdir(parents=True)


@pytest.mark.parametrize(
    ("there", "used"),
    [
        ("a.etcd/member", "a.etcd"),
        ("a.etcd", "a.etcd"),
        ("a.etcd b.kvshim", "a.etcd"),
        ("a.etcd a.kvshim", "a.kvshim"),
        ("default.etcd/member", "a.kvshim"),
    ],
)
def test_default_directory_of_etcd_is_used_unless_kvshim_has_its_own(there, used):
    make(there)
    found = loaded(["--name=a"])
    assert (found.config.data_dir, found.notices) == (Path(used), ())


def test_link_to_an_unmounted_disk_is_not_passed_over():
    for name in ("default.etcd", "default.kvshim"):
        Path(name).symlink_to("unmounted")
        assert config_of([]).data_dir == Path(name)


def test_file_with_the_name_of_the_directory_is_ignored():
    Path("default.etcd").touch()
    assert config_of([]).data_dir == Path("default.kvshim")


@pytest.mark.parametrize("folder", ['"a".etcd', "a.etcd"])
def test_directory_is_found_for_a_name_in_quotes(folder):
    make(folder)
    assert config_of([], {"ETCD_NAME": '"a"'}).data_dir == Path(folder)


def test_ignored_data_is_named_until_a_directory_is_chosen():
    make("default.kvshim default.etcd/member")
    (notice,) = loaded([]).notices
    expected = wording("flags.ignored_data", used="default.kvshim", other="default.etcd")
    assert says(notice.reason, expected)
    options = [word for word in notice.reason.split() if word.startswith("--data-dir=")]
    assert [loaded([option]).notices for option in options] == [(), ()]


@pytest.fixture
def container(monkeypatch):
    """Its node has run as `default`."""
    make("default.kvshim")
    Path("default.kvshim/member.json").touch()
    assert loaded(["--name=a"]).notices == ()  # several nodes may share a shell's directory
    monkeypatch.setattr("os.getpid", lambda: 1)


@pytest.mark.usefixtures("container")
@pytest.mark.parametrize("left", ["", "a.kvshim", "a.etcd"])
def test_container_with_a_new_name_founds_nothing_beside_its_data(left):
    make(left)
    refusal = wording("flags.other_names_data", other="default.kvshim")
    with pytest.raises(ConfigError, match=pattern(refusal)) as refused:
        loaded(["--name=a"])
    options = [word for word in str(refused.value).split() if word.startswith("--data-dir=")]
    assert [loaded(["--name=a", option]).notices for option in options] == [(), ()]
    assert loaded([]).notices == ()


@pytest.mark.usefixtures("container")
def test_container_founds_nothing_beside_the_data_of_etcd_under_another_name():
    Path("default.kvshim/member.json").unlink()
    assert loaded(["--name=a"]).notices == ()
    make("old.etcd/member")
    with pytest.raises(ConfigError, match=pattern(wording("flags.other_names_data"))):
        loaded(["--name=a"])


@pytest.mark.usefixtures("container")
@pytest.mark.parametrize("case", ["has data", "joins", "existing", "front end"])
def test_container_that_founds_nothing_only_warns_of_the_data_under_another_name(case):
    cluster = ["--initial-cluster=a=http://localhost:2380,b=http://b:2380"]
    flags = {
        "existing": ["--initial-cluster-state=existing", *cluster],
        "front end": ["--datastore-endpoint=postgres://db/kvshim"],
    }
    if case == "has data":
        make("a.kvshim")
        Path("a.kvshim/member.json").touch()
    outcome = load(["--name=a", *flags.get(case, ())], {}, joins=case == "joins")
    expected = wording("flags.ignored_data", used="a.kvshim", other="default.kvshim")
    assert any(says(notice.reason, expected) for notice in outcome.notices)
