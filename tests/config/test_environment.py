"""`ETCD_*` variables set flags that are not given."""

import re

import pytest

from kvshim.base.errors import KvshimError
from kvshim.cli.cluster import certs
from kvshim.config.environment import as_flags
from kvshim.config.flag_tables import ETCD_FLAGS, env_name
from kvshim.config.settings import NoticeKind, SettingWarning
from tests.config.helpers import config_of, loaded, notices_of, refusal
from tests.support.messages import pattern, says, wording


def test_variable_sets_its_flag():
    outcome = loaded([], {"ETCD_NAME": "a", "ETCD_QUOTA_BACKEND_BYTES": "1000", "HOME": "/root"})
    assert outcome.config.name == "a"
    assert outcome.config.quota_backend_bytes == 1000
    assert outcome.notices == ()


def test_secret_in_a_variable_does_not_become_an_argument():
    """`join` and `restore --start` run the node with these flags, which other users can read."""
    environ = {"ETCD_NAME": "a", "ETCD_DISCOVERY_USER": "root", "ETCD_DISCOVERY_PASSWORD": "secret"}
    assert as_flags([], environ) == ["--name=a"]


def test_variable_exists_for_every_etcd_flag():
    assert env_name(next(f for f in ETCD_FLAGS if f.name == "listen-client-urls")) == (
        "ETCD_LISTEN_CLIENT_URLS"
    )
    assert len({env_name(flag) for flag in ETCD_FLAGS}) == len(ETCD_FLAGS)


def test_variables_of_kvshims_flags_have_its_prefix():
    assert config_of([], {"KVSHIM_WAL_BYTES_MAX": "2097152"}).wal_bytes_max == 2097152
    outcome = loaded([], {"ETCD_WAL_BYTES_MAX": "2097152"})
    assert outcome.config.wal_bytes_max != 2097152
    assert [notice.name for notice in outcome.notices] == ["ETCD_WAL_BYTES_MAX"]


def test_empty_variable_is_ignored():
    outcome = loaded([], {"ETCD_NAME": "", "ETCD_DISCOVERY": "", "ETCD_HEARTBEAT_INTERVAL": ""})
    assert outcome.config.name == "default"
    assert outcome.notices == ()


def test_variable_beside_its_flag_is_an_error_as_in_etcd():
    error = refusal(["--name=a"], {"ETCD_NAME": "b"})
    assert error.exit_code == 1
    assert str(error) == (wording("environment.set_beside_flag", variable="ETCD_NAME", flag="name"))


def test_variable_with_a_wrong_value_is_named():
    assert str(refusal([], {"ETCD_HEARTBEAT_INTERVAL": "soon"})) == (
        wording(
            "flags.invalid_setting",
            text="soon",
            setting="ETCD_HEARTBEAT_INTERVAL",
            reason=wording("value.expected", expected=wording("value.whole_number")),
        )
    )


@pytest.mark.parametrize("variable", ["ETCD_FOO", "ETCD_SERVICE_PORT", "KVSHIM_FOO"])
def test_unknown_variable_is_one_warning(variable):
    assert loaded([], {variable: "x"}).notices == (
        SettingWarning(
            NoticeKind.UNRECOGNIZED_VARIABLE,
            variable,
            wording("environment.unknown_variable", hint=""),
        ),
    )


def test_variable_for_the_version_is_refused_with_a_warning():
    [notice] = loaded([], {"ETCD_VERSION": "true", "ETCD_UNSUPPORTED_ARCH": "386"}).notices
    assert notice.name == "ETCD_VERSION"


def test_variable_of_a_refused_flag_is_refused():
    assert re.match(
        pattern(wording("flags.refused", name="ETCD_DISCOVERY_SRV")),
        str(refusal([], {"ETCD_DISCOVERY_SRV": "example.com"})),
    )


def test_variable_for_listen_urls_needs_an_advertised_address():
    error = refusal([], {"ETCD_LISTEN_CLIENT_URLS": "http://0.0.0.0:1"})
    assert says(str(error), wording("flags.advertise_urls_required", "--advertise-client-urls"))


@pytest.mark.parametrize(
    ("variable", "meant"),
    [
        ("KVSHIM_DATA_DIR", "ETCD_DATA_DIR"),
        ("ETCD_VOTERS", "KVSHIM_VOTERS"),
        ("ETCD_LISTEN_CLIENT_URL", "ETCD_LISTEN_CLIENT_URLS"),
    ],
)
def test_mistyped_variable_names_the_similar_one(variable, meant):
    [notice] = notices_of([], {variable: "x"})
    assert notice.name == variable
    assert notice.reason.endswith(wording("environment.similar_variable", meant=meant))


def test_commands_name_the_right_variable_for_the_data_directory(monkeypatch):
    monkeypatch.delenv("ETCD_DATA_DIR", raising=False)
    monkeypatch.setenv("KVSHIM_DATA_DIR", "/var/lib/kvshim")
    with pytest.raises(
        KvshimError, match=pattern(wording("command.mistaken_variable", "ETCD_DATA_DIR"))
    ):
        certs.run([])
    with pytest.raises(KvshimError, match="/absent"):
        certs.run(["--data-dir=/absent"])


def test_conflict_with_the_images_default_flags_names_arguments_that_work(monkeypatch):
    monkeypatch.setattr("os.getpid", lambda: 1)
    environ = {"ETCD_ADVERTISE_CLIENT_URLS": "http://etcd:2379"}
    (step,) = refusal(["--advertise-client-urls=http://127.0.0.1:2379"], environ).steps
    environ |= dict(re.findall(r"(ETCD_\w+)=(\S+\d)", step.text))
    config = config_of(re.findall(r"--\S+=\w+", step.text), environ)
    assert [url.host for url in config.listen_client_urls] == ["0.0.0.0"]


def test_root_password_of_bitnamis_image_is_said_to_protect_nothing():
    (notice,) = loaded([], {"ETCD_ROOT_PASSWORD": "secret"}).notices
    assert notice.reason == wording("environment.no_root_password")
