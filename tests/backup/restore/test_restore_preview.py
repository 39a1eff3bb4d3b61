"""`restore --replace --dry-run` shows what the node would lose, and changes no file."""

import asyncio
import shutil
from contextlib import closing

import pytest

from kvshim.backup.destination.folder import Folder
from kvshim.base.errors import KvshimError
from kvshim.cli.data import export_data, restore
from kvshim.inspection.replacement_loss import replacement_loss
from kvshim.inspection.replacement_text import brief_lines
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.recovery.offline import second_writer
from kvshim.store.mvcc.offline import opened_store
from tests.recovery.data_dirs import plain
from tests.support.backups import Source
from tests.support.messages import says, wording

pytestmark = pytest.mark.tiny_limits

NO_LOSS = wording("restore.no_loss")


def put(key, value=b"old"):
    return Command(put=rpc_pb2.PutRequest(key=key, value=value))


def delete(key):
    return Command(delete_range=rpc_pb2.DeleteRangeRequest(key=key))


def site(path, backed_up, on_node):
    """Backups and a node, which each have their own commands after the keys a and b."""

    async def make():
        nas = await Folder.open(path / "nas")
        with closing(Source(path / "source", nas)) as source:
            await source.copy()
            source.apply([put(b"a"), put(b"b"), *backed_up])
            await source.send()
        with closing(Source(path / "data", nas)) as node:
            node.apply([put(b"a"), put(b"b"), *on_node])

    (path / "nas").mkdir()
    asyncio.run(make())
    return path / "nas", path / "data"


@pytest.fixture
def preview(capsys):
    def run(source, data):
        def files():
            return {file: file.is_file() and file.read_bytes() for file in data.rglob("*")}

        before = files()
        capsys.readouterr()
        assert not restore.run([f"--from={source}", f"--data-dir={data}", "--replace", "--dry-run"])
        assert files() == before
        return capsys.readouterr().out

    return run


@pytest.fixture
def made(tmp_path):
    return asyncio.run(plain(tmp_path / "data"))


def lists(said, title, count, key):
    return f"{title}: {count}\n  {key}\n" in said


def test_dry_run_names_each_kind_of_lost_write(tmp_path, preview):
    new = [put(b"new\n\xff%02d" % number) for number in range(12)]
    said = preview(*site(tmp_path, [], [*new, put(b"a", b"new"), delete(b"b")]))
    assert lists(said, wording("restore.keys_lost"), 12, r"new\n\xff00")
    assert lists(said, wording("restore.keys_replaced"), 1, "a")
    assert lists(said, wording("restore.keys_added"), 1, "b")
    assert not says(said, NO_LOSS)


def busy_hour(prefix=b"/registry"):
    """What matters sorts after many events and reports."""
    keys = [b"events/shop/web.%d" % number for number in range(40)]
    keys += [b"wgpolicyk8s.io/policyreports/team-%02d/r%d" % (n // 2, n) for n in range(40)]
    keys += [b"%s/shop/web" % folder for folder in (b"configmaps", b"deployments", b"pods")]
    keys += [b"longhorn.io/volumes/longhorn-system/pvc-1", b"persistentvolumes/pvc-1"]
    keys += [b"persistentvolumeclaims/shop/photos", b"secrets/auth/tls"]
    keys += [b"secrets/shop/database", b"secrets/shop/mail"]
    return [put(b"%s/%s" % (prefix, key)) for key in keys]


@pytest.mark.parametrize("prefix", [b"/registry", b"/kubernetes.io"])
def test_losses_are_counted_by_resource_and_namespace_with_volumes_and_secrets_first(
    tmp_path, preview, prefix
):
    cluster = [put(prefix + b"/namespaces/kube-system")]
    said = preview(*site(tmp_path, cluster, [*cluster, *busy_hour(prefix)]))
    assert said.partition(wording("restore.keys_lost"))[2].splitlines()[:11] == [
        ": 89",
        "  persistentvolumes: 1 (pvc-1)",
        "  persistentvolumeclaims: 1 in shop (photos)",
        "  secrets: 2 in shop (database, mail), 1 in auth (tls)",
        "  volumes.longhorn.io: 1 in longhorn-system (pvc-1)",
        "  policyreports.wgpolicyk8s.io: "
        + "".join(f"2 in team-0{number}, " for number in range(5))
        + "and 30 more",
        "  configmaps: 1 in shop (web)",
        "  deployments: 1 in shop (web)",
        "  pods: 1 in shop (web)",
        "  events: 40 in shop",
        wording("restore.undo_instead"),
    ]


def test_brief_preview_counts_the_other_resources_in_one_line(tmp_path):
    raw = [put(b"/bootstrap/token"), put(b"compact_rev_key")]
    site(tmp_path, [], [*busy_hour(), *raw, put(b"a", b"new")])
    loss = replacement_loss(tmp_path / "data", tmp_path / "source/kv-1.db")
    assert list(brief_lines(loss))[3:8] == [
        "  secrets: 2 in shop (database, mail), 1 in auth (tls)",
        "  volumes.longhorn.io: 1 in longhorn-system (pvc-1)",
        "  policyreports.wgpolicyk8s.io: 40; other keys: 2; configmaps: 1; deployments: 1; pods: 1;"
        " and 40 more",
        f"{wording('restore.keys_replaced')}: 1",
        "  a",
    ]


def test_undo_is_not_offered_for_keys_that_are_not_objects(tmp_path, preview):
    assert "undo" not in preview(*site(tmp_path, [], [put(b"c")])).replace(str(tmp_path), "")


def test_preview_warns_if_the_restore_would_end_the_login(tmp_path, preview):
    nas, data = site(tmp_path, [], [])
    assert not says(preview(nas, data), wording("restore.loses_login"))
    with opened_store(data / "kv-1.db") as store, store.write() as batch:
        batch.auth_put(1, 2)
    assert says(preview(nas, data), wording("restore.loses_login"))


@pytest.mark.parametrize("later", [[], [put(b"c")]])
def test_backups_that_equal_or_continue_the_node_lose_nothing(tmp_path, preview, later):
    assert says(preview(*site(tmp_path, later, [])), NO_LOSS)


def test_dry_run_names_the_keys_that_later_writes_take(tmp_path, preview):
    """Those may be the writes of a test copy, or the very mistake that is to be undone."""
    said = preview(*site(tmp_path, [put(b"a", b"new"), delete(b"b")], []))
    assert not says(said, NO_LOSS)
    assert says(said, wording("restore.continues"))
    assert lists(said, wording("restore.keys_deleted_later"), 1, "b")
    assert lists(said, wording("restore.keys_changed_later"), 1, "a")


def test_longer_history_with_the_same_revisions_is_not_a_continuation(tmp_path, preview):
    said = preview(*site(tmp_path, [put(b"a", b"one"), put(b"c")], [put(b"a", b"two")]))
    assert lists(said, wording("restore.keys_replaced"), 1, "a")


def test_dry_run_fails_on_a_damaged_backup(tmp_path, preview):
    nas, data = site(tmp_path, [], [])
    next(nas.rglob("*.db.zst")).write_bytes(b"damaged")
    with pytest.raises(KvshimError):
        preview(nas, data)


def test_replacement_does_not_claim_that_nothing_is_missing(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(second_writer, "WATCH_SECONDS", 0)
    nas, data = site(tmp_path, [], [put(b"c")])
    restore.run([f"--from={nas}", f"--data-dir={data}", "--replace", "--address=127.0.0.1"])
    assert not says(capsys.readouterr().out, wording("restore.nothing_missing"))


def test_dry_run_compares_a_crashed_node_with_a_snapshot(made, tmp_path, preview):
    export_data.run([f"--data-dir={made.early}", f"{tmp_path}/snapshot"])
    assert lists(
        preview(tmp_path / "snapshot", made.killed), wording("restore.keys_lost"), 10, "key-10"
    )


def test_dry_run_counts_writes_that_are_only_in_the_log(made, preview):
    store = shutil.copy(made.early / "kv-1.db", made.clean)
    assert lists(preview(store, made.clean), wording("restore.keys_lost"), 10, "key-10")


@pytest.mark.parametrize("lost", ["raft.db", "raft.db-wal", "raft.db-entries", "kv-1.db-wal"])
def test_dry_run_promises_nothing_without_the_whole_log(made, preview, lost):
    (made.killed / lost).unlink()
    said = preview(made.killed / "kv-1.db", made.killed)
    assert says(said, wording("restore.not_compared"))
    assert not says(said, NO_LOSS)


def test_dry_run_does_not_promise_writes_from_a_missing_log(made, preview):
    (made.killed / "raft.db").unlink()
    assert not says(preview(made.killed / "kv-1.db", made.killed), wording("inspect.crashed"))


def test_dry_run_says_that_it_cannot_read_the_node(made, tmp_path, preview):
    (made.clean / "kv-1.db").write_bytes(b"garbage" * 1000)
    for data in (made.clean, tmp_path / "absent"):
        assert says(preview(made.early / "kv-1.db", data), wording("restore.loss_unknown"))
    assert not (tmp_path / "absent").exists()
