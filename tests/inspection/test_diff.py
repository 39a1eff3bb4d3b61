"""`kvshim diff`: each object once, without noise, from every kind of source."""

import asyncio
import hashlib
import random
from contextlib import closing

import pytest

from kvshim.inspection import comparison
from tests.inspection.kubernetes.stored import as_protobuf, field
from tests.inspection.support import deployment, k8s, pod, secret, write_store
from tests.inspection.watched_cluster import backed_up_cluster
from tests.store.exchange.support import compact, export, open_store
from tests.support.messages import says, wording

pytestmark = pytest.mark.tiny_limits(keep=["EVENTS_BYTES_MAX"])

WEB, SECRET = b"/registry/deployments/shop/web", b"/registry/secrets/shop/db"
NODE, POD = b"/registry/minions/n", b"/registry/pods/shop/"


def node(phase, extra=b"", **spec):
    return as_protobuf(k8s("v1", "Node", "", "n", spec=spec, status={"phase": phase}), extra)


CHANGES = {
    2: (WEB, deployment("web:1", "helm")),
    3: (SECRET, secret("first")),
    4: (NODE, node("Pending")),
    5: (POD + b"old", pod("shop", "old", "n")),
    6: (POD + b"db-0", pod("shop", "db-0", "n")),
    7: (WEB, deployment("web:2", "helm")),
    8: (WEB, deployment("web:3", "kubectl-set")),
    9: (SECRET, secret("second")),
    10: (SECRET, secret("first")),
    11: (POD + b"old", None),
    12: (POD + b"brief", pod("shop", "brief", "n")),
    13: (POD + b"brief", None),
    14: (POD + b"db-0", None),
    15: (POD + b"db-0", pod("shop", "db-0", "m")),
    16: (b"/registry/pods/other/new", pod("other", "new", "n")),
    17: (b"/registry/leases/shop/lock", b"renewed"),
    18: (NODE, node("Running")),
}
DIFFERENT = {
    "new": "created",
    "web": "modified",
    "db-0": "recreated",
    "old": "deleted",
}


@pytest.fixture
def data_dir(tmp_path, monkeypatch):
    monkeypatch.setenv("ETCD_DATA_DIR", str(tmp_path / "data"))
    return write_store(tmp_path / "data", CHANGES.values())


def actions(kvshim, *options):
    found = kvshim("diff", *options, "-o", "json").json
    return {each["name"]: each["action"] for each in found["changes"]}


def test_diff_lists_each_object_that_differs_once(data_dir, kvshim):
    rows = [line.split(maxsplit=3) for line in kvshim("diff", "--since-revision=6").out.split("\n")]
    image = "spec.template.spec.containers[0].image: web:1 -> web:3"
    assert rows[1:-1] == [
        ["created", "pods/other/new", "-"],
        ["modified", "deployments/shop/web", "kubectl-set", image],
        ["recreated", "pods/shop/db-0", "-", "spec.nodeName: n -> m"],
        ["deleted", "pods/shop/old", "-"],
    ]


@pytest.mark.parametrize(
    ("options", "names"),
    [
        ("-n shop", "web db-0 old"),
        ("ns/shop --exclude pods", "web"),
        ("deploy/web pod/old -n shop", "web old"),
        ("pods -A", "new db-0 old"),
        ("deploy web -n shop", "web"),
        ("--prefix /registry/pods/o", "new"),
        ("--deleted", "db-0 old"),
        ("--limit=2", "new web"),
        ("--until-revision=9", "web db"),
        ("--all", "n new web lock db-0 old"),
    ],
)
def test_diff_selects(data_dir, kvshim, options, names):
    assert list(actions(kvshim, "--since-revision=6", *options.split())) == names.split()


def test_diff_of_a_changed_object_has_no_status(data_dir, kvshim):
    write_store(data_dir, [(NODE, node("Running", unschedulable=True))])
    command = "diff", "nodes", "--since-revision=6", "--diff"
    assert "unschedulable" in kvshim(*command).out
    assert "Running" not in kvshim(*command).out
    assert "Running" in kvshim(*command, "--all").out


def test_diff_names_each_changed_field_but_not_kubectls_copy_or_a_new_uid(tmp_path, kvshim):
    def config(name, value, fields, uid="1"):
        copy = {"kubectl.kubernetes.io/last-applied-configuration": value}
        data, metadata = dict.fromkeys(fields, value), {"uid": uid, "annotations": copy}
        content = k8s("v1", "ConfigMap", "shop", name, data=data, metadata=metadata)
        return f"/registry/configmaps/shop/{name}".encode(), as_protobuf(content)

    same, many = config("same", "1", "a"), "abcdefghij"
    writes = [config("few", "1", "xy"), config("many", "1", many), same, (same[0], None)]
    writes += [config("few", "2", "xy"), config("many", "2", many), config("same", "1", "a", "2")]
    done = kvshim("diff", "--since-revision=4", f"--data-dir={write_store(tmp_path, writes)}")

    header, *lines = done.out.splitlines()
    assert [line[header.index("CHANGE") :] for line in lines] == [
        *(f"data.{each}: 1 -> 2" for each in "xyabcdefg"),
        "data.h: 1 -> 2 (+2 more)",
        "unchanged",
    ]
    assert "--diff" in done.err


def test_diff_leaves_out_the_status_updates_of_a_newer_kubernetes(data_dir, kvshim):
    write_store(data_dir, [(NODE, node(phase, field(99, 1))) for phase in ("Pending", "Running")])
    assert actions(kvshim, "--since-revision=19") == {}


def test_diff_names_a_mistyped_release(data_dir, kvshim):
    write_store(data_dir, [(b"/registry/secrets/shop/sh.helm.release.v1.web.v1", secret("a"))])
    command = "diff", "--since-revision=19", "-n", "shop", "--release"
    assert "helm list" in kvshim(*command, "wep").err
    assert "helm list" not in kvshim(*command, "web").err


def test_diff_keeps_what_it_cannot_read_and_warns(data_dir, kvshim):
    write_store(data_dir, [(NODE, node("Running", field(99, 1))), (SECRET, b"k8s:enc:kms:v2:a:b")])
    found = kvshim("diff", "--since-revision=18", "-o", "json").json["changes"]
    assert [each["name"] for each in found if each["warning"]] == ["n", "db"]


@pytest.mark.parametrize("options", ["", "--since-revision=9 --until-revision=8", "--since=soon"])
def test_diff_refuses_a_missing_or_reversed_window(data_dir, kvshim, options):
    done = kvshim("diff", *options.split())
    assert (done.code, done.out) == (2, "")
    assert "--since" in done.err


def test_diff_names_what_was_compacted_and_a_mistyped_namespace(data_dir, kvshim):
    with closing(open_store(data_dir / "kv-1.db")) as store:
        compact(store, 7)
    done = kvshim("diff", "-n", "shoop", "--since-revision=6", "-o", "json")
    assert not done.json["window"]["complete"]
    assert says(done.err, wording("inspect.missing_changes", moment="revision 7"))
    assert "shoop" in done.err.split("\n", 1)[1]


def test_diff_until_now_warns_that_a_copy_does_not_reach_the_present(data_dir, kvshim):
    command, copy = ("diff", "--since-revision=18"), f"--from={data_dir / 'kv-1.db'}"
    assert "Warning:" in kvshim(*command, copy).err
    assert "Warning:" not in kvshim(*command, copy, "--until-revision=18").err
    assert "Warning:" not in kvshim(*command).err


def test_diff_reads_a_file_and_a_compacted_snapshot(data_dir, kvshim, tmp_path):
    with closing(open_store(data_dir / "kv-1.db")) as store:
        compact(store, 6)
        export(store, tmp_path / "snapshot.db")
    data = (tmp_path / "snapshot.db").read_bytes()
    (tmp_path / "snapshot.db").write_bytes(data + hashlib.sha256(data).digest())
    for file in (data_dir / "kv-1.db", tmp_path / "snapshot.db"):
        assert actions(kvshim, "--since-revision=6", f"--from={file}") == DIFFERENT
        timeless = kvshim("diff", "--since=1h", f"--from={file}")
        assert (timeless.code, "--since-revision" in timeless.err) == (1, True)


@pytest.mark.ci
@pytest.mark.long
def test_diff_from_backups_equals_a_comparison_of_the_states(tmp_path, monkeypatch, kvshim, seed):
    monkeypatch.setattr(comparison, "_KEYS_AT_ONCE", 7)

    async def run():
        async with backed_up_cluster(tmp_path, monkeypatch, seed) as cluster:
            await cluster.write(6)
            await cluster.back_up()
            await cluster.write(6)
            return cluster.source

    written, chance, place = asyncio.run(run()), random.Random(seed), tmp_path / "place"
    for _ in range(6):
        first, last = sorted(chance.sample(sorted(set(written.revisions.values())), 2))
        old, new = written.state_at(first), written.state_at(last)
        gone = {e.key for e in written.seen if first < e.revision <= last and e.after is None}
        expected = {key: "modified" for key in old if old[key] != new.get(key)}
        expected |= dict.fromkeys(gone & old.keys(), "recreated")
        expected |= dict.fromkeys(old.keys() - new.keys(), "deleted")
        expected |= dict.fromkeys(new.keys() - old.keys(), "created")
        window = f"--since-revision={first}", f"--until-revision={last}"
        found = actions(kvshim, *window, f"--from={place}")
        assert found == {key.decode(): action for key, action in expected.items()}
