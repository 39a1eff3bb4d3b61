"""The URL of the database from a flag, a variable or a file, and its schema."""

import codecs
from pathlib import Path

import pytest

from kvshim.cli import install_service
from kvshim.config.datastore_url import split_schema, with_schema
from kvshim.config.errors import ConfigError
from kvshim.machine.facts import service_settings
from kvshim.machine.services import service
from pglog.connection_string import parse
from tests.config.helpers import config_of, loaded, refusal
from tests.support.messages import pattern, says, wording

VARIABLE = "KVSHIM_DATASTORE_ENDPOINT"
URL = "postgresql://u:s3cret@h:5432/d"


@pytest.mark.parametrize(
    ("url", "logged"),
    [
        (URL, "postgresql://u:***@h:5432/d"),
        ("postgres://u:s3?c#r:e&t@[::1]:1,b/d", "postgres://u:***@[::1]:1,b/d"),
        ("postgresql://u@h/d?password=s3&cret=x", "postgresql://u@h/d?***"),
        ("postgresql://h/d?pass%77ord=s3cret", "postgresql://h/d?***"),
        ("postgresql:///d?sslpassword=s3cret", "postgresql:///d?***"),
    ],
)
def test_password_is_accepted_except_in_argv_and_never_shown(url, logged, tmp_path):
    (tmp_path / "kv.yaml").write_text(f"datastore-endpoint: '{url}'\n")
    for found in loaded([], {VARIABLE: url}), loaded([f"--config-file={tmp_path}/kv.yaml"]):
        assert found.config.datastore_endpoint == url
        assert found.given["datastore-endpoint"] == logged
        assert "cret" not in repr(found)
    error = refusal([f"--datastore-endpoint={url}"])
    assert says(error, wording("datastore_url.has_password"), wording("datastore_url.has_secret"))
    assert "cret" not in str(error)


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://h:5432/d?user=a@b",
        "postgresql://[::1]/d?user=a@b&options=-c%20a:b",
        "postgresql://u@h:5432/d@x",
        "postgresql://a%40b@%2Frun%2Fpostgresql/d",
        "postgresql://",
    ],
)
def test_url_without_a_password_is_accepted_in_argv(url):
    assert loaded([f"--datastore-endpoint={url}"]).given["datastore-endpoint"] == url
    assert "password" not in parse(url)


@pytest.mark.parametrize(
    "rest",
    [
        "u:s3@cret@h/d",
        "u:s3/cret@h/d",
        "u:53/cret@h/d",
        "u:s@3/cret@h/d",
        "u:s@3?cret=@h/d",
        "u:s3%cret@h/d",
        "u@server:s3cret@h/d",
        "u:s3cret",
        "h/d?password=s3&cret",
        "h:5432?user=cret@b",
    ],
)
def test_url_that_libpq_would_misread_is_refused_without_being_shown(rest):
    error = refusal([], {VARIABLE: f"postgresql://{rest}"})
    assert says(error, wording("datastore_url.ambiguous"))
    assert "cret" not in str(error)


def test_url_in_another_encoding_or_variable_is_not_shown():
    assert "cret" not in str(refusal([], {VARIABLE: f"{URL}\udcff"}))
    error = refusal([], {f"{VARIABLE}_FILE": URL})
    assert str(error) == wording("datastore_url.file_is_url", setting=f"{VARIABLE}_FILE")


@pytest.mark.parametrize(
    "content",
    [
        URL.encode(),
        f"{URL}\n".encode(),
        f"\r\n {URL} \r\n\r\n".encode(),
        f'# production\n"{URL}"\n'.encode(),
        codecs.BOM_UTF8 + URL.encode(),
        f"{URL}\r\n".encode("utf-16"),
    ],
)
def test_url_file_is_read_as_people_save_it(content, tmp_path):
    file = tmp_path / "a url?&"
    file.write_bytes(content)
    found = loaded([f"--datastore-endpoint-file={file}"])
    assert parse(found.config.datastore_endpoint) == {**parse(URL), "kvshim_url_file": str(file)}
    assert "cret" not in repr(found)


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (None, "No such file or directory"),
        (b" \n", wording("datastore_url.file_empty")),
        (f"{URL}\n{URL}".encode(), wording("datastore_url.file_has_lines")),
        (URL.encode() + b"\xff", wording("config_file.bad_encoding", line=1, encoding="UTF-8")),
        (f"URL={URL}".encode(), wording("datastore_url.unknown_scheme")),
    ],
)
def test_unusable_url_file_is_refused_by_cause(content, reason, tmp_path):
    file, flag = tmp_path / "url", "--datastore-endpoint-file"
    if content is not None:
        file.write_bytes(content)
    expected = wording("datastore_url.file_unusable", path=file, setting=flag, reason=reason)
    assert str(refusal([f"{flag}={file}"])) == expected


def test_url_is_given_only_once():
    error = refusal(["--datastore-endpoint-file=/f"], {VARIABLE: URL})
    assert says(error, wording("datastore_url.given_twice", first=VARIABLE))


def test_service_keeps_a_password_that_came_from_a_variable(monkeypatch, tmp_path: Path):
    installed = []
    monkeypatch.setattr(service_settings, "service_variables", lambda: {VARIABLE: URL})
    monkeypatch.setattr(service, "check", lambda _: None)
    monkeypatch.setattr(service, "install", lambda _dialog, flags, *_: installed.extend(flags))
    install_service.run([f"--data-dir={tmp_path}"])
    assert f"--datastore-endpoint={URL}" in installed
    assert not service._lacks_backups(installed, tmp_path)
    with pytest.raises(ConfigError, match=pattern(wording("datastore_url.has_password"))):
        install_service.run([f"--datastore-endpoint={URL}"])


@pytest.mark.parametrize(
    ("schema", "cause"),
    [
        ("user", wording("pglog.reserved_schema")),
        ("pg_one", wording("pglog.reserved_schema")),
        ("cluster-a", wording("pglog.invalid_schema")),
        ("Prod", wording("pglog.invalid_schema")),
        ("a" * 64, wording("pglog.invalid_schema")),
    ],
)
def test_unusable_schema_is_refused_by_cause(schema, cause):
    error = refusal([f"--datastore-schema={schema}"], {VARIABLE: URL})
    assert says(error, cause)


def test_schema_needs_a_database():
    assert config_of(["--datastore-schema=a"], {VARIABLE: URL}).datastore_schema == "a"
    assert says(refusal(["--datastore-schema=a"]), wording("datastore_url.schema_alone"))


@pytest.mark.parametrize("url", ["postgresql://h", "postgresql://h/d?application_name=a?"])
def test_address_of_a_move_carries_the_schema(url):
    assert split_schema(with_schema(url, "blue")) == (url, "blue")
    assert with_schema(url, "kvshim") == url


def test_accepted_server_must_be_an_id():
    given = ["--datastore-endpoint=postgresql://h/d", "--datastore-accept-server=0badf00d"]
    assert config_of(given).datastore_accept_server == "0badf00d"
    error = refusal([given[0], "--datastore-accept-server=banana"])
    assert says(error, wording("config.accept_server_invalid", flag="--datastore-accept-server"))
