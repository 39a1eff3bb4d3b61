"""`kvshim sql`: its answers, its formats, and its limits."""

import csv
import io
import threading

import apsw
import pytest

from kvshim.store.backend.query_sandbox import Limits, QueryError, run_query
from tests.inspection.kubernetes.stored import as_protobuf
from tests.inspection.support import files_in, k8s, pod, write_store
from tests.support.messages import says, wording

ENDLESS = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c)"


def node(name, zone):
    labels = {"labels": {"topology.kubernetes.io/zone": zone}}
    return as_protobuf(k8s("v1", "Node", "", name, metadata=labels))


@pytest.fixture(autouse=True)
def data_dir(tmp_path, monkeypatch):
    monkeypatch.setenv("ETCD_DATA_DIR", str(tmp_path / "data"))
    changes = [
        (b"/registry/minions/n1", node("n1", "east")),
        (b"/registry/minions/n2", node("n2", "west")),
        (b"/registry/pods/shop/a", pod("shop", "a", "n1")),
        (b"/registry/pods/shop/b", pod("shop", "b", "n2")),
        (b"/registry/pods/shop/a", pod("shop", "a", "gone")),
    ]
    return write_store(tmp_path / "data", changes)


def test_a_join_over_fields_at_any_revision(kvshim):
    text = """SELECT p.name, field(n.object, 'metadata.labels["topology.kubernetes.io/zone"]')
        FROM objects p LEFT JOIN objects n
            ON n.resource = 'nodes' AND n.name = field(p.object, 'spec.nodeName')
        WHERE p.resource = 'pods' ORDER BY 1; -- a comment"""

    assert kvshim("sql", text, "-o", "json").json["rows"] == [["a", None], ["b", "west"]]
    earlier = kvshim("sql", text, "-o", "json", "--revision=5").json
    assert (earlier["rows"], earlier["as_of"]["revision"]) == ([["a", "east"], ["b", "west"]], 5)


def test_maps_are_json_and_the_query_may_come_from_stdin(kvshim, monkeypatch):
    text = b"SELECT j.value AS zone FROM objects, json_each(field(object, 'metadata.labels')) j"
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text)))
    assert kvshim("sql").out.split() == ["zone", "east", "west"]


def test_an_empty_result_has_its_columns(kvshim):
    assert kvshim("sql", "SELECT name FROM objects WHERE 0").out == "name\n"


def test_csv_has_no_formulas_and_keeps_numbers(kvshim):
    text = """SELECT '=1+1' AS "=a", ' +1', '-1', '@x', char(9) || '=1', 'a;=1', '"', -1, NULL"""

    out = kvshim("sql", text, "-o", "csv").out

    header, row = csv.reader(io.StringIO(out))
    assert header[0] == "'=a"
    assert row == ["'=1+1", "' +1", "'-1", "'@x", "\\t=1", "a;=1", '"', "-1", ""]
    assert ',"a;=1",' in out


@pytest.mark.parametrize(
    "text",
    [
        "DELETE FROM objects",
        "CREATE TEMP TABLE t (a)",
        "ATTACH 'data/kv-1.db' AS store",
        "ATTACH 'new.db' AS new",
        "VACUUM INTO 'new.db'",
        "PRAGMA temp_store_directory = '.'",
        "SELECT * FROM pragma_database_list",
        "SELECT 1; SELECT 2",
        "BEGIN",
    ],
)
def test_only_one_select_runs_and_no_file_is_written(kvshim, tmp_path, monkeypatch, text):
    monkeypatch.chdir(tmp_path)
    before = files_in(tmp_path)

    done = kvshim("sql", text)

    assert (done.code, done.out) == (1, "")
    assert says(done.err, wording("inspect.only_select"))
    assert files_in(tmp_path) == before


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("SELECT * FROM auth_users", "auth_users"),
        ("SELECT value FROM history", "history"),
        ("SELECT load_extension('x')", "load_extension"),
        ("SELECT nope FROM objects", "namespace"),
        ("SELECT field(4)", "object"),
        ("SELECT field(-1)", "object"),
        ("SELECT field(name) FROM objects", "object"),
        ("SELECT field(object, 'a[') FROM objects", "a["),
        ("SELECT CAST(x'ff' AS TEXT)", "UTF-8"),
        ("SELECT ?", "binding"),
        ("SELECT '\udcff'", "invalid"),
        ("/* nothing */", "empty"),
        (f"{ENDLESS} SELECT zeroblob(10000) FROM c", "--max-memory"),
        (f"{ENDLESS} SELECT randomblob(10000) FROM c ORDER BY 1", "--max-memory"),
        ("SELECT length(randomblob(100000000))", "--max-memory"),
    ],
)
def test_a_bad_query_is_one_sentence_and_prints_no_rows(kvshim, text, named):
    done = kvshim("sql", text, "--max-memory=8")

    assert (done.code, done.out, done.err.count("\n")) == (1, "", 1)
    assert named in done.err
    assert apsw.hard_heap_limit(-1) == 0


def test_an_endless_query_is_stopped():
    with pytest.raises(QueryError, match="--timeout"):
        run_query(f"{ENDLESS} SELECT max(x) FROM c", [], str, Limits(0.05, 8 << 20))


def test_the_time_limit_does_not_wait_for_one_long_call(monkeypatch):
    """Its thread runs on, but may no longer read the source."""
    released, ended, read = threading.Event(), threading.Event(), []

    def add_functions(db):
        db.create_scalar_function("long_call", lambda: released.wait(60))
        db.create_scalar_function("last_call", lambda _: ended.set())

    monkeypatch.setattr(apsw, "connection_hooks", [add_functions])
    monkeypatch.setattr("kvshim.store.backend.query_sandbox._STOP_SECONDS", 0.01)
    try:
        with pytest.raises(QueryError, match="--timeout"):
            run_query(
                "SELECT last_call(field(long_call()))", [], read.append, Limits(0.05, 8 << 20)
            )
    finally:
        released.set()

    assert ended.wait(60)
    assert read == []


@pytest.mark.parametrize(
    "column",
    [
        "object->>'$.spec.nodeName'",
        "o.object -> 'spec' ->> 'nodeName'",
        "JSON_EXTRACT( object, '$.spec.nodeName')",
        "(SELECT value FROM json_tree(o.object) WHERE key = 'nodeName')",
        "(SELECT object ->> 'nodeName' FROM (SELECT field(o.object, 'spec') AS object))",
    ],
)
def test_the_json_operators_and_functions_take_an_object(kvshim, column):
    text = f"SELECT {column}, 'object->' FROM objects o WHERE name = 'b'"
    found = kvshim("sql", text, "-o", "json").json
    assert (found["columns"][0], found["rows"]) == (column, [["n2", "object->"]])
