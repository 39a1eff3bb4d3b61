"""`kvshim import` takes the URL that K3s has, and never repeats its password."""

import sys
from pathlib import Path

import pytest

from kvshim.base.errors import KvshimError
from kvshim.cli.data import import_data
from kvshim.store.exchange.kine_url import parse_kine_url
from pglog.connection_string import parse
from tests.support.messages import pattern, wording

URL = "postgres://k3s:secret@127.0.0.1:1/k3s"
FROM_ENV = "--from-url-env=KINE_URL"


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        (
            "postgres://u:p%2Fw@h:5/K3s?sslmode=disable",
            {"user": "u", "password": "p/w", "port": "5", "dbname": "k3s", "sslmode": "disable"},
        ),
        ("postgres://u:p@w@h/", {"user": "u", "password": "p@w", "dbname": "kubernetes"}),
        ("postgresql://h?binary_parameters=yes&search_path=a", {"dbname": "kubernetes"}),
        ("postgres://h/d?dbname=K3s&options=-c+a%3Db", {"dbname": "K3s", "options": "-c a=b"}),
        ("postgres://[::1]:5,g:6/d", {"host": "::1,g", "port": "5,6", "dbname": "d"}),
    ],
)
def test_url_means_to_libpq_what_it_means_to_kine(url: str, expected: dict[str, str]) -> None:
    assert parse(parse_kine_url(url).for_libpq) == {"host": "h", **expected}


@pytest.mark.parametrize(
    ("arguments", "variable", "expected"),
    [
        ([URL], "", wording("import.url_with_password")),
        ([f"--from-endpoint={URL}"], "", wording("import.url_with_password")),
        (["postgres://127.0.0.1:1/k3s?password=secret"], "", wording("import.url_with_password")),
        (["mysql://k3s:secret@tcp(127.0.0.1:1)/k3s"], "", wording("import.url_not_postgres")),
        ([f"--from-url-env={URL}"], "", wording("import.url_for_variable")),
        ([f"--from-url-file={URL}"], "", wording("import.url_for_file")),
        ([FROM_ENV], "", wording("import.variable_not_set")),
        ([FROM_ENV], "secret", wording("import.url_not_postgres")),
        ([FROM_ENV], "postgres://k3s:secret/x@127.0.0.1:1/k3s", wording("import.url_invalid")),
        ([FROM_ENV], "postgres://k3s:secret?x@127.0.0.1:1/k3s", wording("import.url_invalid")),
        ([FROM_ENV], "postgres://k3s:secret%@127.0.0.1:1/k3s", wording("import.url_invalid")),
        ([FROM_ENV], f"{URL}?unknown=1", wording("pglog.invalid_url")),
        ([FROM_ENV, "--cacert=ca.pem"], URL, wording("import.url_and_etcd_options")),
        ([FROM_ENV, "state.db"], URL, wording("import.one_source")),
        ([], URL, wording("import.one_source")),
    ],
)
def test_mistake_is_named_without_the_password(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    arguments: list[str],
    variable: str,
    expected: str,
) -> None:
    monkeypatch.setenv("KINE_URL", variable)
    with pytest.raises(KvshimError, match=pattern(expected)) as raised:
        import_data.run([*arguments, f"--data-dir={tmp_path / 'new'}"])
    assert "secret" not in str(raised.value)
    assert not (tmp_path / "new").exists()


def test_missing_library_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("kvshim.store.exchange.kine_table", "pglog.connection_string"):
        monkeypatch.delitem(sys.modules, module, raising=False)
    monkeypatch.setitem(sys.modules, "psycopg", None)
    with pytest.raises(KvshimError, match=pattern(wording("import.no_library"))):
        import_data.run(["postgres://k3s@127.0.0.1:1/k3s", f"--data-dir={tmp_path / 'new'}"])
