"""What the page is told about a store."""

import base64
import json
import shlex
from contextlib import closing
from dataclasses import replace

import pytest
import yaml

from kvshim.admin.status_codes import StatusCode
from kvshim.base.text import printable
from kvshim.cli.inspecting.ui import _health
from kvshim.cli.main import main
from kvshim.inspection.activity import activity
from kvshim.inspection.history import HistoryQuery
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.periods import When
from kvshim.inspection.store_source import StoreSource
from kvshim.inspection.ui import demo, questions
from kvshim.inspection.ui.one_object import LINES_MAX, OneObject
from kvshim.inspection.ui.parameters import Parameters
from tests.inspection.kubernetes.stored import as_protobuf
from tests.inspection.support import SECONDS_MAX, deployment, k8s, secret, write_store
from tests.inspection.ui.support import ODD_VALUES, PASSWORDS, SECRET, WEB, namespace, running_ui
from tests.store.exchange.support import compact, open_store
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.long,
    pytest.mark.ci,
    pytest.mark.xdist_group("ui"),
    pytest.mark.timeout(2 * SECONDS_MAX),
]


def names(rows):
    return [row["name"] for row in rows]


def run_as_pasted(command, capsys):
    program, *arguments = shlex.split(command.removeprefix("sudo "))
    assert program == "kvshim"
    assert main(arguments) == 0, capsys.readouterr().err
    return capsys.readouterr().out


def test_sizes_are_those_of_du(ui, shop, capsys):
    main(["du", "--data-dir", str(shop), "-o", "json"])
    rows = json.loads(capsys.readouterr().out)["rows"]
    found = ui.get("usage")
    assert [(row["name"], row["size"], row["writes"]) for row in found["biggest"]] == [
        (row["name"], row["bytes"], row["writes"]) for row in rows
    ]
    assert names(found["busiest"])[0] == "/odd/"


def test_the_busiest_key_is_found_among_more_keys_than_are_listed(tmp_path, monkeypatch):
    monkeypatch.setattr(questions, "USAGE_ROWS", 1)
    write_store(tmp_path, [(b"big", bytes(1000)), (b"busy", b"1"), (b"busy", b"2")])
    with closing(Inspector(StoreSource.of_data_dir(tmp_path))) as inspector:
        found = questions.Questions(inspector, lambda: None).usage(Parameters({"by": "key"}))
    assert (names(found["biggest"]), names(found["busiest"])) == (["big"], ["busy"])


def test_filters_narrow_the_changes_and_their_histogram_alike(ui):
    for filters, expected in [
        ({"resource": "deployments"}, ["web", "web"]),
        ({"q": "SHOP gon"}, ["gone", "gone"]),
        ({"namespace": "shop", "resource": "namespaces"}, ["shop"]),
        ({"namespace": "other"}, []),
        ({"resource": "/odd/", "q": "empty"}, ["/odd/empty", "/odd/empty"]),
        ({"deleted": 1}, ["gone"]),
        ({"q": "deploy/we"}, ["web", "web"]),
        ({"q": "Deployment.apps/shop/web"}, ["web", "web"]),
        ({"q": "shop/web"}, ["web", "web"]),
        ({"q": "cm/web"}, []),
        ({"q": "lease/"}, ["leader"]),
        ({"q": "leader"}, []),
        ({"q": "leader", "routine": 1}, ["leader"]),
    ]:
        assert names(ui.get("changes", **filters)["changes"]) == expected
        assert sum(ui.get("activity", **filters)["changes"]) == len(expected)

    earlier = ui.get("changes", revision=4, limit=1)
    assert [each["revision"] for each in earlier["changes"]] == [4]
    assert earlier["has_more"]


def test_changes_are_counted_in_the_part_of_their_time(tmp_path):
    seconds = {1: 0, 2: 10, 3: 11, 4: None, 5: 30, 6: 40}

    class Times:
        def time_of(self, revision):
            return None if seconds[revision] is None else 1_000_000 + seconds[revision] * 1000

    write_store(tmp_path, [(b"a", b"1"), (b"a", b"2"), (b"a", b"3"), (b"a", None), (b"b", b"1")])
    with closing(Inspector(StoreSource.of_data_dir(tmp_path, Times()))) as inspector:
        query = HistoryQuery(inspector.select(), When(revision=1))
        found = activity(inspector, query, 4, lambda: None)
    assert (found.by_time, found.start, found.end) == (True, 1_000_000, 1_040_000)
    assert (found.changes, found.deletions) == ([1, 1, 2, 1], [0, 0, 1, 0])


def test_a_change_has_its_diff_and_an_undo_command_that_works(ui, tmp_path, monkeypatch, capsys):
    found = ui.get("object", key=WEB, change=4)
    assert found["change"]["manager"] == "kubectl-set"
    assert "+      - image: web:2" in found["change"]["diff"]["lines"]

    monkeypatch.chdir(tmp_path)
    assert found["undo"]["command"].startswith("sudo kvshim ")  # as the page was started
    run_as_pasted(found["undo"]["command"], capsys)
    assert "image: web:1" in (tmp_path / "undo-4.yaml").read_text()
    assert "image: web:2" in run_as_pasted(found["value"]["command"], capsys)
    assert ui.get("object", key=WEB, change=3)["undo"] is None  # its creation


def test_undo_returns_to_before_a_deletion_began_and_skips_the_status(tmp_path):
    def config(namespace, **fields):
        return as_protobuf(k8s("v1", "Pod", namespace, "a", **fields))

    ending = {"deletionTimestamp": "2026-01-02T03:04:05Z"}
    kept, lost = "/registry/pods/kept/a", "/registry/pods/lost/a"
    changes = [
        ("/registry/namespaces/kept", namespace("kept")),
        (kept, config("kept", status={"phase": "Pending"})),
        (kept, config("kept", status={"phase": "Running"})),  # revision 4
        (kept, config("kept", metadata=ending)),
        (kept, config("kept", metadata=ending, status={"phase": "Failed"})),
        (kept, None),  # 7
        (lost, config("lost")),
        (lost, None),  # 9
    ]
    write_store(tmp_path, [(key.encode(), value) for key, value in changes])
    with closing(Inspector(StoreSource.of_data_dir(tmp_path))) as inspector:

        def undo(key, revision):
            asked = Parameters({"key": key, "change": str(revision)})
            return OneObject(inspector, []).answer(asked)["undo"]

        assert undo(kept, 4) is None
        assert undo(kept, 7)["command"] == "kvshim undo pods/kept/a -o undo-7.yaml"
        assert undo(lost, 9) is None  # its namespace is in no version


def test_undo_brings_back_an_object_that_was_deleted_before_its_namespace(
    tmp_path, monkeypatch, capsys
):
    shop = b"/registry/namespaces/shop"
    changes = [
        (shop, namespace("shop")),
        (WEB, deployment("web:1", "helm")),
        (SECRET, secret("password")),
        (WEB, None),  # revision 5
        (shop, namespace("shop", deletionTimestamp="2026-01-02T03:04:05Z")),
        (SECRET, None),  # 7
        (shop, None),
    ]
    data_dir = write_store(tmp_path / "data", changes)
    monkeypatch.chdir(tmp_path)
    with closing(Inspector(StoreSource.of_data_dir(data_dir))) as inspector:
        answer = OneObject(inspector, ["--force", "--data-dir", str(data_dir)]).answer

        def brought_back(key, revision):
            undo = answer(Parameters({"key": key.decode(), "change": str(revision)}))["undo"]
            run_as_pasted(undo["command"], capsys)
            manifests = yaml.safe_load_all((tmp_path / f"undo-{revision}.yaml").read_text())
            return undo["kind"], [each["kind"] for each in manifests]

        assert brought_back(WEB, 5) == ("earlier", ["Namespace", "Secret", "Deployment"])
        assert brought_back(SECRET, 7) == ("namespace", ["Namespace", "Secret"])


def all_about_the_secret(ui):
    answers = [ui.get("object", key=SECRET, **more) for more in ({}, {"change": 5}, {"change": 6})]
    return json.dumps(
        [
            *answers,
            ui.get("undo", key=SECRET, change=6),
            ui.get("changes"),
            ui.get("usage", by="key"),
        ]
    )


def test_secrets_are_hidden_unless_the_command_line_asks(ui, shop, tmp_path):
    forms = [
        form for each in PASSWORDS for form in (each, base64.b64encode(each.encode()).decode())
    ]
    hidden = all_about_the_secret(ui) + json.dumps(ui.get("object", key=SECRET, show_secrets=1))
    assert [form for form in forms if form in hidden] == []

    with running_ui(tmp_path, "--from", shop / "kv-1.db", "--show-secrets") as showing:
        shown = all_about_the_secret(showing)
        assert [form for form in forms if form not in shown] == []
        assert showing.get("about")["shows_secrets"]
        assert showing.get("health") == {"status": None, "error": None}


def texts(value):
    if isinstance(value, dict | list):
        for each in value.values() if isinstance(value, dict) else value:
            yield from texts(each)
    elif isinstance(value, str):
        yield value


def test_every_odd_key_and_value_can_be_listed_and_opened(ui):
    changes, usage = ui.get("changes")["changes"], ui.get("usage", by="key")["biggest"]
    too_long, *odd = changes[: len(ODD_VALUES) + 1]
    assert too_long["key"] is None
    assert len(too_long["name"]) < 1000
    assert {each["key"] for each in odd} <= {row["key"] for row in usage}

    opened = [ui.get("object", key=each["key"], change=each["revision"]) for each in odd]

    assert [each["value"]["size"] for each in opened] == [*map(len, ODD_VALUES.values())][::-1]
    assert [text for text in texts([changes, usage, opened]) if printable(text) != text] == []
    by_name = {each["name"]: each["value"] for each in opened}
    assert by_name["damaged"]["warning"]
    assert by_name["encrypted"]["warning"]
    assert by_name["/odd/lines"]["text"] == {"lines": ["line"] * LINES_MAX, "is_clipped": True}


def test_bad_parameters_are_refused(ui):
    for value in ("-1", "0", "1e3", "9" * 400, "٣", "801"):
        response = ui.ask("changes", limit=value)
        assert response.status == 400
        assert says(response.json["error"], wording("ui.bad_number", name="limit"))
    assert ui.ask("usage", by="select 1").status == 400
    assert ui.ask("usage", at=2**53).status == 400
    assert ui.ask("object").status == 400


def test_what_is_not_kept_is_an_error_and_not_an_empty_answer(ui, tmp_path):
    for name, parameters in [
        ("changes", {"revision": 10_000}),
        ("usage", {"at": 1_000_000}),
        ("object", {"key": WEB, "change": 5}),
    ]:
        assert ui.ask(name, **parameters).status == 409
    assert ui.get("object", key=b"/registry/pods/shop/gone")["value"] is None

    write_store(tmp_path, [(b"a", b"1"), (b"a", b"2"), (b"a", b"3")])
    with closing(open_store(tmp_path / "kv-1.db")) as store:
        compact(store, 3)
    with closing(Inspector(StoreSource.of_data_dir(tmp_path))) as inspector:
        asked = questions.Questions(inspector, lambda: None)
        assert asked.reach(Parameters({}))["oldest"]["revision"] == 3
        assert asked.changes(Parameters({}))["window"]["is_clipped"]
        assert asked.activity(Parameters({}))["window"]["is_clipped"]


def test_health_follows_a_node_that_stops(tmp_path):
    with (
        Datastore(Kind.KVSHIM, tmp_path) as node,
        running_ui(tmp_path, "--data-dir", node.data_dir) as ui,
    ):
        with closing(EtcdClient(node.target)) as client:
            client.put(b"greeting", b"hello")
        wait_until(lambda: (ui.get("health")["status"] or {}).get("can_write"), SECONDS_MAX)
        value = wait_until(lambda: ui.get("object", key=b"greeting")["value"], SECONDS_MAX)
        assert value["text"]["lines"] == ["hello"]

        node.stop()

        health = ui.get("health")
        assert health["status"] is None
        assert health["error"]
        assert names(ui.get("changes")["changes"]) == ["greeting"]
        assert ui.ask("usage", at=1000).status == 409  # which looks for backups in vain
        assert ui.get("reach")["notes"] == []  # the only member has every write


def test_the_demo_has_times_and_a_namespace_to_bring_back(tmp_path, monkeypatch, capsys):
    scratch = tmp_path / "scratch"
    scratch.mkdir()
    monkeypatch.chdir(tmp_path)
    environment = {"TMPDIR": str(scratch), "ETCD_DATA_DIR": __file__}  # a node is not looked for
    with running_ui(tmp_path, "--demo", environment=environment) as ui:
        assert ui.get("health")["status"]["healthy"]
        hour = ui.get("activity", span=3600)
        assert (hour["by_time"], hour["end"] - hour["start"]) == (True, 3_600_000)

        (deletion,) = ui.get("changes", resource="namespaces", deleted=1, span=900)["changes"]
        before = ui.get("usage", namespace="staging", at=deletion["time_ms"] - 60_000)
        assert before["total"]["keys"] > 0 == ui.get("usage", namespace="staging")["total"]["keys"]

        found = ui.get("object", key=deletion["key"], change=deletion["revision"])
        run_as_pasted(found["undo"]["command"], capsys)
        (file,) = tmp_path.glob("undo-*.yaml")
        kinds = {each["kind"] for each in yaml.safe_load_all(file.read_text())}
        assert kinds >= {"Namespace", "Deployment", "Secret"}
    assert list(scratch.iterdir()) == []


def test_under_sudo_the_advice_on_health_has_sudo(monkeypatch):
    monkeypatch.setenv("SUDO_USER", "operator")
    status, advice = demo._status(0, 1, 1), "restart it with `systemctl restart kvshim`"
    cause = StatusCode.QUOTA_NEAR.cause("it is nearly full", advice)
    ailing = replace(status, health=replace(status.health, causes=(cause,)))
    (shown,) = _health(lambda: ailing)["status"]["causes"]
    assert "`sudo systemctl restart kvshim`" in shown["advice"]
