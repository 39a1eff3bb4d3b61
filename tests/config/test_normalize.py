"""Values with quotes, white space or comments around them are cleaned."""

import re
from dataclasses import fields
from pathlib import Path

import pytest

from kvshim.config.errors import ConfigError
from kvshim.config.normalize import resolve_data_dir
from kvshim.config.settings import NoticeKind
from kvshim.machine.facts import service_settings
from tests.config.helpers import config_of, loaded, refusal
from tests.support.messages import pattern, says, wording


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    return tmp_path / "home"


@pytest.mark.parametrize(
    "text",
    [
        '"/var/lib/kv"',
        "'/var/lib/kv'",
        "/var/lib/kv\r",
        ' "/var/lib/kv" ',
        "\u201c/var/lib/kv\u201d",
        "\u2018/var/lib/kv\u2019",
        "\u00a0/var/lib/kv",
    ],
)
def test_data_directory_loses_quotes_and_white_space(text: str) -> None:
    for argv, environ in (([f"--data-dir={text}"], {}), ([], {"ETCD_DATA_DIR": text})):
        found = loaded(argv, environ)
        assert found.config.data_dir == Path("/var/lib/kv")
        (notice,) = found.notices
        assert notice.kind is NoticeKind.ADVICE
        assert notice.name in ("--data-dir", "ETCD_DATA_DIR")


def test_path_expands_a_tilde(home: Path) -> None:
    assert config_of(["--data-dir=~/kv"]).data_dir == home / "kv"
    assert config_of([], {"ETCD_DATA_DIR": "~"}).data_dir == home
    assert says(str(refusal(["--data-dir=~nobody-here/kv"])), wording("flags.unknown_home"))


def test_data_directory_under_its_literal_name_stays_in_use(tmp_path: Path, home: Path) -> None:
    for text in ('"kv"', "~/kv"):
        literal = tmp_path / text
        literal.mkdir(parents=True)
        (literal / "raft.db").touch()
        assert config_of([f"--data-dir={text}"]).data_dir == Path(text)
    for meant in (tmp_path / "kv", home / "kv"):
        meant.mkdir(parents=True)
        (meant / "raft.db").touch()
    for text in ('"kv"', "~/kv"):
        assert says(str(refusal([f"--data-dir={text}"])), wording("flags.two_data_directories"))


def test_data_directory_of_a_quoted_name_has_no_quotes(tmp_path: Path) -> None:
    environ = {"ETCD_NAME": '"a"', "ETCD_INITIAL_CLUSTER": '"a=http://localhost:2380"\r'}
    config = config_of([], environ)
    assert (config.name, config.data_dir) == ("a", Path("a.kvshim"))
    assert config.initial_cluster[0][0] == "a"
    (tmp_path / '"a".kvshim').mkdir()
    (tmp_path / '"a".kvshim' / "raft.db").touch()
    assert config_of([], environ).data_dir == Path('"a".kvshim')


def test_empty_quotes_are_no_value() -> None:
    assert config_of([], {"ETCD_DATA_DIR": '""', "ETCD_NAME": "\r"}).data_dir == Path(
        "default.kvshim"
    )


def test_every_file_flag_expands_a_tilde(home: Path) -> None:
    names = [
        f"{peer}{name}"
        for peer in ("", "peer-")
        for name in ("cert-file", "key-file", "trusted-ca-file")
    ]
    names += ["client-crl-file", "peer-crl-file", "peer-client-cert-file", "peer-client-key-file"]
    config = config_of(
        [
            *(f"--{name}=~/{name}" for name in names),
            "--log-outputs=~/log",
            "--auth-token=jwt,sign-method=RS256,pub-key=~/pub,priv-key=~/priv",
        ]
    )
    tokens = config.auth.signed
    assert tokens is not None
    found = {
        path
        for part in (config.client_tls, config.peer_tls, tokens)
        for path in (getattr(part, field.name) for field in fields(part))
        if isinstance(path, Path)
    }
    assert found == {home / name for name in (*names, "pub", "priv")}
    assert config.log.outputs == (str(home / "log"),)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_config_file_from_windows_is_read(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "etcd.yml"
    file.write_bytes('name: Zoë\r\ndata-dir: "/var/lib/kv"\r\n'.encode(encoding))
    for argv, environ in (
        (["--config-file", f"{file}\r"], {}),
        ([], {"ETCD_CONFIG_FILE": f'"{file}"'}),
    ):
        config = config_of(argv, environ)
        assert (config.name, config.data_dir) == ("Zoë", Path("/var/lib/kv"))


def test_variable_name_may_begin_with_a_byte_order_mark() -> None:
    assert config_of([], {"\ufeffETCD_NAME": "a"}).name == "a"


def test_size_with_a_unit_is_accepted_and_reported_in_bytes(tmp_path: Path) -> None:
    file = tmp_path / "etcd.yml"
    file.write_text("quota-backend-bytes: 8Gi\n", encoding="utf-8")
    for argv, environ, name in (
        (["--quota-backend-bytes=8GiB"], {}, "--quota-backend-bytes"),
        ([], {"ETCD_QUOTA_BACKEND_BYTES": "8 Gi"}, "ETCD_QUOTA_BACKEND_BYTES"),
        ([f"--config-file={file}"], {}, "--quota-backend-bytes"),
    ):
        found = loaded(argv, environ)
        assert found.config.quota_backend_bytes == 8 << 30
        [notice] = found.notices
        assert notice.name == name
        assert re.search(
            pattern(wording("flags.size_in_bytes", size=8589934592)) + "$", notice.reason
        )
    assert says(
        str(refusal(["--max-txn-ops=1k"])),
        wording("value.expected", expected=wording("value.whole_number")),
    )


def test_variable_loses_a_comment_after_its_value(tmp_path: Path) -> None:
    for text in ("/var/lib/kv # data", '"/var/lib/kv"\t# data', "/var/lib/kv #"):
        found = loaded([], {"ETCD_DATA_DIR": text})
        assert found.config.data_dir == Path("/var/lib/kv")
        assert [notice.name for notice in found.notices] == ["ETCD_DATA_DIR"]
    for text in ("/var/lib/kv#2", '"/var/lib/kv #2"'):
        config = config_of([], {"ETCD_DATA_DIR": text})
        assert config.data_dir == Path(text.strip('"'))
    assert config_of(["--name=a # b"]).name == "a # b"
    literal = tmp_path / "kv # data"
    literal.mkdir()
    (literal / "raft.db").touch()
    assert config_of([], {"ETCD_DATA_DIR": "kv # data"}).data_dir == Path("kv # data")


def test_value_in_another_encoding_is_refused_by_name() -> None:
    text = "Zo\udceb"
    assert says(str(refusal([], {"ETCD_NAME": text})), "ETCD_NAME: " + wording("flags.not_utf8"))
    assert says(str(refusal([f"--data-dir={text}"])), "--data-dir: " + wording("flags.not_utf8"))
    with pytest.raises(
        ConfigError,
        match=pattern(wording("flags.unusable_path", reason=wording("flags.not_utf8"))),
    ):
        resolve_data_dir("--data-dir", text)  # the commands of operators use this function


def test_size_with_an_unknown_unit_is_refused_with_an_example() -> None:
    said = str(refusal(["--quota-backend-bytes=8Gx"]))
    assert said.endswith(wording("value.expected", expected=wording("value.size")))
    assert not says(refusal(["--heartbeat-interval=8Gx"]), wording("value.size"))


def test_relative_backup_directory_becomes_absolute(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert config_of(["--backup-to=backups"]).backup.url == str(tmp_path / "backups")
    assert service_settings.absolute("backup-to", "./backups") == str(tmp_path / "backups")
    assert service_settings.absolute("backup-to", "s3://bucket/x") == "s3://bucket/x"
