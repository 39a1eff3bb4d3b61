"""`du`, `history` and `show` on a stopped store, and on a snapshot of it."""

import base64
import gzip
import hashlib
import json
import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
import yaml

from tests.inspection.kubernetes.stored import as_json, as_protobuf
from tests.inspection.support import (
    deployment,
    files_in,
    k8s,
    pod,
    secret,
    write_store,
)
from tests.machine.facts.made_up import SERVER, MadeUpHost
from tests.store.exchange.support import compact, export, open_store
from tests.support.distributions import k3s_files
from tests.support.messages import says, without_progress, wording
from tests.support.program import KVSHIM

pytestmark = pytest.mark.tiny_limits

WEB = b"/registry/deployments/shop/web"
SECRET = b"/registry/secrets/shop/db"
NAMES = {"plural": "widgets", "kind": "Widget", "shortNames": ["wd"]}
DEFINITION = k8s(
    "apiextensions.k8s.io/v1beta1",
    "CustomResourceDefinition",
    "",
    "widgets.example.com",
    spec={"group": "example.com", "names": NAMES, "scope": "Namespaced"},
)
CHANGES = {
    2: (b"/registry/namespaces/shop", as_protobuf(k8s("v1", "Namespace", "", "shop"))),
    3: (WEB, deployment("web:1.4.1", "helm")),
    4: (WEB, deployment("web:1.4.2", "kubectl-set")),
    5: (b"/registry/pods/shop/a", pod("shop", "a", "node-1")),
    6: (b"/registry/pods/other/shop", pod("other", "shop", "node-2")),
    7: (SECRET, secret("first-password")),
    8: (SECRET, secret("second-password")),
    9: (b"/registry/pods/shop/a", None),
    10: (b"/registry/leases/shop/lock", b"renewed"),
    11: (
        b"/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.example.com",
        as_json(DEFINITION),
    ),
    12: (b"/registry/example.com/widgets/x/w", as_json(k8s("example.com/v1", "Widget", "x", "w"))),
    13: (b"foo", b"bar"),
}


@pytest.fixture
def data_dir(tmp_path, monkeypatch):
    monkeypatch.setenv("ETCD_DATA_DIR", str(tmp_path / "data"))
    return write_store(tmp_path / "data", CHANGES.values())


def revisions(done):
    return [change["revision"] for change in done.json["changes"]]


def test_du_counts_keys_sizes_old_versions_and_writes(data_dir, kvshim):
    report = kvshim("du", "-o", "json").json
    rows = {row["name"]: row for row in report["rows"]}

    assert (rows["pods"]["keys"], rows["pods"]["writes"]) == (1, 3)
    assert (rows["pods"]["most_written"], rows["pods"]["most_written_writes"]) == ("pods/shop/a", 2)
    for field, revision in (("bytes", 4), ("old_version_bytes", 3)):
        assert 0 < rows["deployments"][field] - sum(map(len, CHANGES[revision])) < 30
    sizes = [row["bytes"] + row["old_version_bytes"] for row in report["rows"]]
    assert sizes == sorted(sizes, reverse=True)
    assert (report["total"]["keys"], report["total"]["writes"]) == (8, 12)
    assert report["total"]["bytes"] == sum(row["bytes"] for row in report["rows"])


def test_du_groups_narrows_and_limits(data_dir, kvshim):
    def keys(*arguments):
        report = kvshim("du", *arguments, "-o", "json").json
        return {row["name"]: row["keys"] for row in report["rows"]}, report["total"]["keys"]

    assert keys("--by=namespace") == ({"shop": 3, "other": 1, "x": 1, "": 3}, 8)
    assert keys("po", "--revision=6") == ({"pods/shop/a": 1, "pods/other/shop": 1}, 2)
    assert keys("-n", "other") == ({"pods": 1}, 1)
    assert keys("--prefix", "f") == ({"foo": 1}, 1)
    assert keys("--sort=writes", "--limit=1") == ({"pods": 1}, 8)
    assert "--limit" in kvshim("du", "--limit=1").err


def test_history_of_an_object_names_the_field_and_its_manager(data_dir, kvshim):
    done = kvshim("history", "deploy/web", "-n", "shop", "--diff")

    rows = [line.split(maxsplit=3) for line in done.out.splitlines() if line[0].isdigit()]
    assert rows == [
        ["3", "-", "helm", "created"],
        ["4", "-", "kubectl-set", "spec.template.spec.containers[0].image: web:1.4.1 -> web:1.4.2"],
    ]
    assert "    -      - image: web:1.4.1\n    +      - image: web:1.4.2\n" in done.out


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("-n shop", [2, 3, 4, 5, 7, 8, 9]),
        ("-n shop --all", [2, 3, 4, 5, 7, 8, 9, 10]),
        ("leases", [10]),
        ("--deleted", [9]),
        ("pods", [5, 6, 9]),
        ("--limit=2", [12, 13]),
        ("--since-revision=3 --revision=5", [4, 5]),
        ("wd/w -n x", [12]),
        ("deploy web -n shop", [3, 4]),
        ("pods -A", [5, 6, 9]),
        ("foo", [13]),
        ("/registry/pods/shop/a", [5, 9]),
        ("--prefix /registry/pods/o", [6]),
    ],
)
def test_history_selects(data_dir, kvshim, arguments, expected):
    done = kvshim("history", *arguments.split(), "-o", "json")
    assert revisions(done) == expected
    assert done.json["has_more"] == arguments.startswith("--limit")


@pytest.mark.parametrize("command", ["du", "history"])
def test_an_empty_answer_says_if_its_namespace_is_unknown(tmp_path, kvshim, command):
    gone = b"/registry/namespaces/gone"
    directory = write_store(tmp_path / "data", [CHANGES[2], (gone, b"x"), (gone, None)])

    def remarks(*arguments):
        done = kvshim(command, *arguments, "--data-dir", directory)
        assert done.code == 0
        return done.err

    for name in (["-n", "shpo"], ["pods", "-n", "shpo"], ["pods/shpo/a"]):
        assert says(remarks(*name), wording("inspect.unknown_namespace", namespace="shpo"))
    assert "shop?" in remarks("-n", "shpo")
    for known in (["shop"], ["gone"], ["gone", "--since-revision=3", "--revision=3"]):
        assert not says(remarks("pods", "-n", *known), wording("inspect.unknown_namespace"))


@pytest.mark.usefixtures("data_dir")
@pytest.mark.parametrize("command", ["du", "show", "undo"])
def test_a_name_may_be_two_words(kvshim, command):
    done = kvshim(command, "deploy", "web", "-n", "shop")
    assert done.code == 0
    assert done == kvshim(command, "deploy/web", "-n", "shop")


def test_history_can_leave_out_changes_of_status_alone(tmp_path, kvshim):
    def web(replicas, ready):
        fields = {"spec": {"replicas": replicas}, "status": {"readyReplicas": ready}}
        metadata = {"resourceVersion": f"{replicas}{ready}"}
        return as_protobuf(k8s("apps/v1", "Deployment", "shop", "web", metadata=metadata, **fields))

    versions = [web(1, 0), web(1, 1), web(5, 2), web(5, 3), web(5, 4), web(5, 5), None]
    directory = write_store(tmp_path / "data", [(WEB, each) for each in versions])

    def history(*options):
        return kvshim("history", *options, "--data-dir", directory, "-o", "json")

    assert revisions(history("--no-status")) == [2, 4, 8]
    latest = history("--no-status", "--limit=2")
    assert (revisions(latest), latest.json["has_more"]) == ([4, 8], True)
    assert not history("--no-status", "--limit=2", "--since-revision=2").json["has_more"]
    assert says(history().err, wording("inspect.mostly_status"))
    assert not says(history("--revision=4").err, wording("inspect.mostly_status"))


def test_compacted_history_is_said_and_never_shown_as_complete(data_dir, kvshim):
    with closing(open_store(data_dir / "kv-1.db")) as store:
        compact(store, 7)

    done = kvshim("history", "-n", "shop", "--since-revision=2", "-o", "json")

    assert revisions(done) == [8, 9]
    assert not done.json["window"]["complete"]
    assert says(done.err, wording("inspect.missing_changes", moment="revision 7"))
    for command in (["du"], ["show", "foo"], ["history"], ["sql", "SELECT 1"]):
        assert "revision 7" in kvshim(*command).err
        refused = kvshim(*command, "--revision=6")
        assert (refused.code, refused.out) == (1, "")
        assert "revision 7" in refused.err


def test_show_prints_any_revision_and_points_to_a_deleted_version(data_dir, kvshim):
    old = kvshim("show", "deployments/shop/web", "--revision=3")
    assert (
        yaml.safe_load(old.out)["spec"]["template"]["spec"]["containers"][0]["image"] == "web:1.4.1"
    )

    gone = kvshim("show", "po/a", "-n", "shop")
    assert (gone.code, gone.out) == (1, "")
    assert says(gone.err, wording("inspect.deleted", before=8))
    last = kvshim("show", "po/a", "-n", "shop", "--revision=8", "-o", "json")
    assert last.json["spec"]["nodeName"] == "node-1"


@pytest.mark.usefixtures("data_dir")
def test_a_missing_object_comes_with_the_doubts_about_its_source(kvshim):
    for command in (["show", "cm/new"], ["undo", "cm/shop/new", "--revision=13"]):
        assert says(kvshim(*command).err, wording("inspect.stopped"))


@pytest.mark.long
@pytest.mark.usefixtures("data_dir")
def test_a_full_disk_under_stdout_is_not_reported_as_a_bug():
    with Path("/dev/full").open("wb") as full:
        command = [KVSHIM, "show", "foo"]
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert (done.returncode, without_progress(done.stderr)) == (
        1,
        f"kvshim: {wording('command.disk_full')}\n",
    )


def test_raw_bytes_go_to_a_pipe_but_not_to_a_terminal(data_dir, kvshim, monkeypatch):
    assert kvshim("show", "foo", "--raw").out == "bar"
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert kvshim("show", "foo", "--raw")[:2] == (2, "")


@pytest.mark.usefixtures("data_dir")
def test_an_empty_history_says_if_its_object_is_unknown(kvshim):
    assert "web?" in kvshim("history", "deploy/wbe", "-n", "shop").err
    assert "deployments/shop/web?" in kvshim("history", "deploy/web", "-n", "other").err
    assert "?" not in kvshim("history", "deploy/web", "-n", "shop", "--since-revision=5").err


@pytest.mark.parametrize("command", [["du", "--from"], ["backup", "list"], ["backup", "verify"]])
def test_the_default_directory_does_not_matter_beside_a_source(
    command, tmp_path, kvshim, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    Path("source").mkdir()
    alone = kvshim(*command, "source")
    Path("default.kvshim").mkdir()
    monkeypatch.setattr(os, "access", lambda path, _: Path(path).name != "default.kvshim")
    assert kvshim(*command, "source") == alone
    assert "sudo" in kvshim(*(word for word in command if word != "--from")).err


@pytest.mark.parametrize("prefix", [b"/kubernetes.io", b"/registry/prod"])
def test_another_prefix_of_the_api_server_is_found(tmp_path, kvshim, prefix):
    keys = [prefix + b"/namespaces/kube-system", prefix + b"/pods/shop/a"]
    directory = write_store(tmp_path / "data", [(key, pod("shop", "a", "node-1")) for key in keys])
    assert "node-1" in kvshim("show", "pods/shop/a", "--data-dir", directory).out


READ_ALL = [
    ["du", "--by=key"],
    ["du", "-o", "json"],
    ["history", "--diff", "--all", "--limit=0"],
    ["history", "--diff", "--all", "--limit=0", "-o", "json"],
    ["diff", "--diff", "--all", "--since-revision=1"],
    ["diff", "--diff", "--all", "--since-revision=1", "-o", "json"],
    *(
        [
            "sql",
            "SELECT *, field(object), field(object, 'data'), object->'data' FROM objects",
            "-o",
            form,
        ]
        for form in ("table", "csv", "json")
    ),
]


def test_no_secret_appears_unasked_and_no_file_changes(data_dir, kvshim):
    before = files_in(data_dir)
    passwords = ["first-password", "second-password"]
    passwords += [base64.b64encode(each.encode()).decode() for each in passwords]
    shown = ["show", "secret/db", "-n", "shop"]
    by_field = ["sql", "SELECT field(object, 'data.password') FROM objects"]
    changed = ["diff", "--diff", "--since-revision=7"]

    for command in (*READ_ALL, changed, by_field, shown, [*shown, "-o", "json"]):
        done = kvshim(*command)
        assert done.code == 0, done.err
        assert [each for each in passwords if each in done.out + done.err] == [], command
        if command[0] != "du":
            assert passwords[-1] in kvshim(*command, "--show-secrets").out, command
    assert files_in(data_dir) == before


ODD = [
    b"",
    b"\x1b]0;title\x07\x1b[2J\r\n\xc2\x9b2J\xe2\x80\xae",
    b"\xff\xfe\x00",
    b"{not json",
    b'{"a": "\\ud800\\u001b", "\\u001b": 1e999, "big": 123456789012345678901234567890}',
    b'{"data": "\\ud800\\u001b", "big": 123456789012345678901234567890}',
    b'{"data": 123456789012345678901234567890}',
    b"[" * 5000 + b"]" * 5000,
    b'{"apiVersion": "v1", "kind": "Pod", "metadata": {"managedFields": [{"manager": "\\u001b"}]}}',
    b"k8s\x00",
    b"k8s\x00\x0a\xff\xff",
    b"k8s:enc:\x1b[2J:v1:\x07:" + bytes(40),
    pod("shop", "a", "\x1b[2J")[:-3],
    pod("shop", "a", "\x1b[2J"),
]


def test_no_key_or_value_fails_a_command_or_acts_in_a_terminal(tmp_path, kvshim):
    keys = [b"/registry/pods/\x1b[2J/%d" % number for number in range(len(ODD))]
    changes = [(key, value) for key, value in zip(keys, ODD, strict=True)]
    changes += [(b"/odd/" + value[:40], b"x") for value in ODD]
    changes += [(b"/registry/pods/shop/one", value) for value in ODD]
    directory = write_store(tmp_path / "data", changes)
    shows = [["show", key.decode(), *form] for key in keys for form in ([], ["-o", "json"])]

    for command in (*READ_ALL, *shows):
        done = kvshim(*command, "--data-dir", directory)
        is_unreadable = command[0] == "show" and ("damaged" in done.err or "encrypted" in done.err)
        assert done.code == is_unreadable, (command, done.err)
        assert (done.out + done.err).replace("\n", "").isprintable(), command
        if "json" in command and done.out:
            json.loads(done.out, parse_constant=pytest.fail)


def test_an_encrypted_value_needs_its_key(tmp_path, kvshim, monkeypatch):
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    def config(key):
        keys = [{"name": "k1", "secret": base64.b64encode(key).decode()}]
        resources = [{"resources": ["pods"], "providers": [{"aesgcm": {"keys": keys}}]}]
        path = tmp_path / "encryption.yaml"
        path.write_text(json.dumps({"kind": "EncryptionConfiguration", "resources": resources}))
        return ["--encryption-config", path]

    name, key, nonce = b"/registry/pods/shop/a", bytes(range(32)), bytes(12)
    sealed = AESGCM(key).encrypt(nonce, pod("shop", "a", "node-1"), name)
    directory = write_store(tmp_path / "data", [(name, b"k8s:enc:aesgcm:v1:k1:" + nonce + sealed)])
    show = ["show", "pods/shop/a", "--data-dir", directory]
    sql = ["sql", "SELECT field(object, 'spec.nodeName') FROM objects", "--data-dir", directory]

    assert "node-1" in kvshim(*show, *config(key)).out
    assert "node-1" in kvshim(*sql, *config(key)).out
    for options in ([], config(bytes(32))):
        assert kvshim(*show, *options)[:2] == (1, "")
        (warning,) = kvshim(*sql, *options, "-o", "json").json["warnings"]
        assert "k1" in warning

    machine = MadeUpHost.below(tmp_path, monkeypatch)
    of_k3s = f"{SERVER}/cred/encryption-config.json"
    machine.write({**k3s_files(), of_k3s: config(key)[1].read_text()})
    assert "node-1" in kvshim(*show).out
    assert kvshim(*show, *config(bytes(32))).code == 1
    machine.write({of_k3s: "damaged"})
    assert kvshim("du", "--data-dir", directory).code == 0
    machine.write(k3s_files(f"--kube-apiserver-arg=encryption-provider-config={config(key)[1]}"))
    assert "node-1" in kvshim(*show).out


def test_a_snapshot_or_a_store_file_gives_the_same_answers(data_dir, kvshim, tmp_path, monkeypatch):
    scratch, snapshot = tmp_path / "scratch", tmp_path / "snapshot.db.gz"
    scratch.mkdir()
    monkeypatch.setenv("TMPDIR", str(scratch))
    monkeypatch.setattr("tempfile.tempdir", None)
    with closing(open_store(data_dir / "kv-1.db")) as store:
        export(store, snapshot)
    content = snapshot.read_bytes()
    snapshot.write_bytes(gzip.compress(content + hashlib.sha256(content).digest()))

    for command in (["history", "--diff"], ["du"]):
        expected = kvshim(*command).out
        for source in (snapshot, data_dir / "kv-1.db", data_dir):
            assert kvshim(*command, "--from", source)[:2] == (0, expected)
    assert list(scratch.iterdir()) == []


@pytest.mark.parametrize(
    ("arguments", "code", "named"),
    [
        ("history deploymnt/web", 2, "deployments"),
        ("show pods", 2, "--by key"),
        ("show foo -n shop", 2, "-n"),
        ("show pods a b", 2, "deploy/web"),
        ("show pods/a pods/b", 2, "deploy/web"),
        ("du --prefix a b", 2, "--prefix"),
        ("du -A -n shop", 2, "--all-namespaces"),
        ("history deploy web -A", 2, "-n"),
        ("show foo --at 1h --revision 3", 2, "--revision"),
        ("show foo --at 10:42", 2, "--at"),
        ("show foo --at 2999-01-01T00:00Z", 2, "future"),
        ("show foo --revision 99999999999999999999999", 1, "revision 13"),
        ("history --since 1h", 1, "--since-revision"),
        ("history --since-revision 14", 2, "revision 13"),
        ("du --since-revision 9 --revision 8", 2, "--since-revision"),
        ("show foo --at 1h --backups missing", 1, "missing"),
        ("du --from missing", 1, "missing"),
        ("du --from .", 1, "etcd"),
        ("du --from junk", 1, "junk"),
        ("du --from junk --data-dir data", 2, "--from"),
        ("du --data-dir missing", 1, "--from"),
        ("du --encryption-config junk", 1, "junk"),
        ("du --encryption-config missing", 1, "missing"),
        ("get foo", 2, "kvshim show"),
    ],
)
@pytest.mark.usefixtures("data_dir")
def test_bad_input_is_one_sentence(kvshim, monkeypatch, arguments, code, named):
    monkeypatch.chdir(Path(os.environ["ETCD_DATA_DIR"]).parent)
    Path("junk").write_bytes(b"junk" * 100)

    done = kvshim(*arguments.split())

    assert (done.code, done.out, done.err.count("\n")) == (code, "", 1)
    assert named in done.err


def test_show_hides_managed_fields_unless_a_format_is_given(data_dir, kvshim):
    def shown(*options):
        return yaml.safe_load(kvshim("show", "deployments/shop/web", *options).out)

    whole = shown("-o", "json")
    assert shown("-o", "yaml") == whole
    assert whole["metadata"].pop("managedFields")
    assert shown() == whole
