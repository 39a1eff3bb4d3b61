"""Only a node that founds a cluster without data refuses to drop a protection."""

import pytest
from pyrage.x25519 import Identity

from tests.support.datastore import Datastore, Kind
from tests.support.messages import pattern, says, wording
from tests.support.process import StartError
from tests.system.cluster.backup_checks import SECONDS_MAX, kvshim, restore, wait_sender
from tests.system.cluster.joined_nodes import Node, join_all
from tests.system.cluster.outdated import first_read

PUBLIC_KEY = f"ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI{'A' * 43} me\n"


@pytest.fixture
def make(tmp_path, stack):
    (tmp_path / "nas").mkdir()
    (tmp_path / "key").write_text(PUBLIC_KEY)

    def make(name):
        node = Node(tmp_path, name, f"--backup-to={tmp_path / 'nas'}")
        stack.callback(lambda: node.running and node.kill())
        return node

    return make


def dropping(node):
    node.flags += (f"--backup-key-file={node.directory / 'key'}", "--auto-tls")
    return node


def serves(node):
    node.start()
    assert first_read(node, b"any") == []


@pytest.mark.ci
@pytest.mark.parametrize("state", ["new", "auto"])
def test_new_cluster_is_refused_until_the_settings_are_corrected(make, state):
    node = dropping(make("one"))
    peer = f"http://127.0.0.1:{node.peer}"
    node.flags += (f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}")
    node.flags += (f"--initial-cluster=one={peer}", f"--initial-cluster-state={state}")
    for finding in wording("protection.clients"), wording("protection.public_key"):
        node.start()
        assert node.wait_exit(SECONDS_MAX) == 1
        assert says(node.log.read_text().rpartition("\nkvshim: ")[2], finding)
        node.flags += ("--auto-tls=false",)
    (node.directory / "key").write_text("a passphrase of some length")
    serves(node)


def test_new_cluster_is_refused_with_the_public_half_of_an_age_key(make, tmp_path):
    (tmp_path / "key").write_text(f"{Identity.generate().to_public()}\n")
    node = make("one")
    node.flags += (f"--backup-key-file={tmp_path / 'key'}",)
    node.start()
    assert node.wait_exit(SECONDS_MAX) == 1
    assert says(node.log.read_text().rpartition("\nkvshim: ")[2], wording("backup_key.public_only"))


def test_new_log_in_postgresql_is_refused_but_a_further_front_end_is_not(tmp_path):
    first = Datastore(Kind.FRONT_END, tmp_path / "first", ["--auto-tls"])
    with pytest.raises(StartError, match=pattern(wording("protection.clients"))):
        first.start()
    first.flags = ()
    with first, Datastore(Kind.FRONT_END, tmp_path / "b", ["--auto-tls"], database=first.database):
        pass


def test_restart_join_import_and_restore_refuse_nothing_and_backups_continue(make, tmp_path):
    serves(first := make("one"))
    first.stop_cleanly(SECONDS_MAX)
    serves(dropping(first))
    kvshim("backup", "now", f"--data-dir={first.data}")
    join_all(first, [second := dropping(make("two"))])
    second.kill()
    wait_sender(first.data)
    first.stop_cleanly(SECONDS_MAX)

    kvshim("export", tmp_path / "snapshot.db", f"--data-dir={first.data}")
    restore(
        tmp_path / "nas", tmp_path / "restored", f"--key-file={tmp_path / 'key'}", "--allow-running"
    )
    kvshim("import", tmp_path / "snapshot.db", f"--data-dir={tmp_path / 'imported'}")
    for name in "restored", "imported":
        serves(node := dropping(make(name)))
        node.kill()
