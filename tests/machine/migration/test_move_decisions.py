"""When a move commits, goes back or stays: on real files, with stand-ins for K3s and the node."""

import os
import shutil
import sqlite3
from contextlib import closing, contextmanager
from functools import partial

import pytest

from kvshim.base.errors import KvshimError
from kvshim.base.progress import no_progress
from kvshim.base.types import KeyRange
from kvshim.cli.terminal import TERMINAL
from kvshim.machine.kubernetes.check_line import failed, ok
from kvshim.machine.kubernetes.detection import find_distribution
from kvshim.machine.migration import move as moves
from kvshim.machine.migration import way_back
from kvshim.machine.migration.move import Move
from kvshim.machine.services.guard import guarded
from kvshim.machine.setup.moving import SetupMove
from kvshim.pb.etcd import kv_pb2, rpc_pb2
from kvshim.serving.transport.client.grpcio_client import EtcdSource, SourceError
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.member_file import Began, MemberNote, write_member
from tests.machine.facts.made_up import HAS_RUN, SERVER, MadeUpHost
from tests.store.exchange.support import change, open_store
from tests.support.importing import ACCEPT, instant_watch
from tests.support.messages import pattern, says, wording

SYSTEMCTL = """#!/bin/sh
state="$(dirname "$0")/state"
case "$1" in
  stop) echo inactive > "$state" ;;
  start) echo active > "$state" ;;
  show) cat "$state" ;;
esac
"""
NAMESPACE = "/registry/namespaces/kube-system"


class Server:
    """A K3s on SQLite, and the node to which it moves."""

    def __init__(self, root, patch):
        self.host = MadeUpHost.below(root, patch)
        self.host.write({**HAS_RUN, "bin/systemctl": SYSTEMCTL, "bin/state": "active"})
        (root / "bin/systemctl").chmod(0o755)
        self.state, self.old_store = root / "bin/state", root / SERVER / "db/state.db"
        self.old_store.parent.mkdir()
        self.kine = sqlite3.connect(self.old_store, isolation_level=None)
        columns = "name, created, deleted, create_revision, prev_revision, lease, value"
        self.kine.executescript(
            f"PRAGMA journal_mode=WAL; CREATE TABLE kine (id INTEGER PRIMARY KEY, {columns})"
        )
        self.write_old("/registry/health", NAMESPACE)
        self.answers = True
        patch.setenv("PATH", f"{root / 'bin'}{os.pathsep}{os.environ['PATH']}")
        patch.setattr(way_back, "VARIABLES", root / "etc/default/kvshim")
        patch.setattr(EtcdSource, "connected", self._connected)
        patch.setattr(EtcdSource, "_call", self._range)
        found = find_distribution(root)
        self.move = Move(found, found.move_commands(), self.host.data_dir)
        self.procedure = found.procedure()

    def write_old(self, *keys):
        for key in keys:
            row = "INSERT INTO kine VALUES (NULL, ?, 1, 0, 0, 0, 0, ?)"
            self.kine.execute(row, (key, b"k8s:enc:aescbc:v1:key:0"))

    def write_new(self, count):
        with closing(open_store(self.host.data_dir / "kv-1.db")) as store:
            for number in range(count):
                change(store, (b"/registry/new/%d" % number, b""))

    def new_versions(self):
        with closing(open_store(self.host.data_dir / "kv-1.db")) as store, store.read() as view:
            return list(view.select(KeyRange(b"", None)))

    def start(self):
        self.state.write_text("active")

    @property
    def is_running(self):
        return self.state.read_text().strip() == "active"

    @property
    def is_on_old_store(self):
        is_left = self.move.is_switched() or (self.host.data_dir / "kv-1.db").exists()
        return self.is_running and self.old_store.exists() and not is_left

    def switch(self, meanwhile=lambda: None):
        with instant_watch(meanwhile):
            self.move.switch(self.procedure, no_progress)

    @contextmanager
    def moving(self, meanwhile=lambda: None):
        """The block stands for the rest of `setup`."""
        setup = SetupMove(self.move, self.procedure, may_be_written=False)
        with instant_watch(meanwhile), guarded(TERMINAL) as guard:
            setup.switch(guard)
            yield setup

    def fail_after_commit(self, meanwhile):
        def run():
            with self.moving() as setup:
                meanwhile(setup)
                raise KvshimError("not ready")

        with pytest.raises(KvshimError, match="not ready"):
            run()

    def fail_after_start(self, meanwhile):
        def start(setup):
            setup.may_be_written = True
            self.start()
            meanwhile()

        self.fail_after_commit(start)

    @contextmanager
    def _connected(self, url, _credentials):
        if not self.answers:
            raise SourceError("cannot be reached")
        yield EtcdSource(url, None)

    def _range(self, _method, request, _reply):
        later = [kv for kv in self.new_versions() if kv.mod_revision >= request.min_mod_revision]
        return rpc_pb2.RangeResponse(kvs=[kv_pb2.KeyValue(key=kv.key) for kv in later])


@pytest.fixture
def server(tmp_path, monkeypatch):
    made = Server(tmp_path, monkeypatch)
    with closing(made.kine):
        yield made


def test_move_commits_with_every_key(server):
    with server.moving():
        assert server.move.is_switched()
        assert not server.is_running
    assert NAMESPACE.encode() in [each.key for each in server.new_versions()]


def test_move_refuses_a_source_that_has_lost_writes(server, tmp_path):
    server.write_old("/registry/a", "/registry/b", "/registry/c")
    crashed = shutil.copytree(server.old_store.parent, tmp_path / "crashed")
    server.kine.close()
    shutil.copytree(crashed, server.old_store.parent, dirs_exist_ok=True)
    with wal_of(server.old_store).open("r+b") as wal:
        wal.seek(-3 * 4096, os.SEEK_END)
        wal.write(b"damage")

    damaged = pattern(wording("import.kine_wal_damaged"))
    with pytest.raises(KvshimError, match=damaged) as refusal, server.moving():
        pass
    assert server.is_on_old_store
    assert ACCEPT not in str(refusal.value)  # setup has no such option


def test_move_refuses_a_source_that_is_still_written_to(server):
    with pytest.raises(KvshimError) as refusal, server.moving(lambda: server.write_old("/a")):
        pass
    assert says(refusal.value, wording("import.source_changed"))
    assert server.is_on_old_store


def test_move_does_not_commit_if_k3s_was_started_during_the_import(server, tmp_path):
    server.procedure.switch.append(f"touch {tmp_path}/committed")
    with pytest.raises(KvshimError):
        server.switch(meanwhile=server.start)
    assert not (tmp_path / "committed").exists()
    assert not server.move.is_switched()


def test_move_takes_its_commit_back_if_k3s_was_started_during_it(server):
    server.procedure.switch.append("systemctl start k3s")
    with pytest.raises(KvshimError):
        server.switch()
    assert not server.move.is_switched()


def test_repeated_move_imports_again(server):
    with pytest.raises(KvshimError):
        server.switch(meanwhile=server.start)
    server.write_old("/registry/later")
    server.switch()
    assert b"/registry/later" in [each.key for each in server.new_versions()]


def test_interrupted_move_continues_only_with_all_writes_of_the_old_store(server):
    server.switch()
    write_member(server.host.data_dir, MemberNote(began=Began.IMPORTED))
    server.move.require_whole_import(no_progress)
    server.write_old("/registry/later")
    with pytest.raises(KvshimError):
        server.move.require_whole_import(no_progress)


@pytest.mark.parametrize("bump", [0, None], ids=["same revisions", "raised revision"])
@pytest.mark.parametrize("writes", [0, 1, 2])
def test_failed_move_goes_back_only_without_a_write(server, monkeypatch, writes, bump):
    options = partial(moves.ImportOptions, bump_revision=bump)
    monkeypatch.setattr(moves, "ImportOptions", options)
    server.fail_after_start(lambda: server.write_new(writes))
    assert server.is_running
    assert server.move.is_switched() is bool(writes)
    assert server.is_on_old_store is not bool(writes)


def test_failed_move_stays_after_a_write_while_k3s_is_stopping(server, monkeypatch):
    server.fail_after_start(
        lambda: monkeypatch.setattr(Move, "pause", lambda _: server.write_new(1))
    )
    assert server.move.is_switched()


def test_failed_move_stays_if_the_node_cannot_be_asked(server):
    server.answers = False
    server.fail_after_start(lambda: None)
    assert server.move.is_switched()
    assert server.is_running


@pytest.mark.parametrize("has_certificate", [False, True])
def test_move_without_a_node_goes_back_only_if_k3s_could_not_connect(server, has_certificate):
    def issue(_setup):
        if has_certificate:
            server.host.write({"etc/rancher/k3s/kvshim/client.crt": ""})

    server.answers = False
    server.fail_after_commit(issue)
    assert server.is_on_old_store is not has_certificate


@pytest.mark.parametrize("is_complete", [False, True])
def test_old_store_is_set_aside_only_if_no_check_has_failed(server, monkeypatch, is_complete):
    server.switch()
    leftover = server.move.now().leftover()
    lines = {
        "data": ok("whole") if is_complete else failed("lacks writes"),
        "old store": failed(leftover.text, *leftover.commands),
    }
    monkeypatch.setattr(moves, "check_migration", lambda *_: lines.items())
    assert list(dict(server.move.finish(no_progress))) == ([] if is_complete else list(lines))
    assert server.old_store.exists() is not is_complete
