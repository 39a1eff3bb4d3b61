"""A restore to before a rotation leaves K3s running, on its latest token."""

from unittest.mock import Mock

import pytest

from kvshim.base.errors import KvshimError
from kvshim.machine.facts import unfinished
from kvshim.machine.kubernetes.k3s.bootstrap import K3sBootstrap
from kvshim.machine.services import k3s_hooks, node_units
from tests.machine.facts.made_up import CONFIG, SERVER
from tests.machine.kubernetes.k3s.model import FILES
from tests.support.distributions import K3S_UNIT
from tests.support.messages import says, wording


def rotated(cluster):
    """The server, and a backup from before its rotation."""
    one = cluster.server("one")
    one.start()
    backup = cluster.backup()
    one.rotate("second")
    return one, backup


def assert_runs(server, token):
    """Also after a restart, and with nothing temporary left."""
    assert server.accepted == token, server.failure
    assert server.start(), server.failure
    assert server.accepted == token
    assert not list(server.root.glob("etc/**/*-token*.yaml"))
    assert not (server.root / "etc/kvshim/k3s-next-token").exists()


@pytest.mark.parametrize("has_key", [True, False])
def test_restore_across_a_rotation_returns_to_the_latest_token(cluster, has_key):
    cluster.key *= has_key
    (one, backup), two = rotated(cluster), cluster.server("two")
    for server in (one, two):
        server.write({f"{K3S_UNIT}.env": "K3S_TOKEN=second\n"})
    two.start()
    two.stop_for_restore()

    cluster.restore(one, backup)

    for server in (one, two):
        assert not server.set_up().problems
        assert_runs(server, "second")
    (kept,) = one.kept
    assert (kept / "cred/passwd").read_text() == "second"


def test_restore_without_a_rotation_leaves_the_files(cluster):
    one = cluster.server("one")
    one.start()
    cluster.client.put(*next(iter(cluster.values(b"/bootstrap/").items())))
    one.stop_for_restore()
    assert not one.set_up().problems
    assert_runs(one, "first")
    assert not one.kept


def test_restore_across_a_new_ca_keeps_the_files_that_the_users_settings_name(cluster):
    one = cluster.server("one")
    mine = one.dir / "tls/oidc-ca.crt"
    one.write({CONFIG: f"kube-apiserver-arg: [oidc-ca-file={mine}]\n", mine: "mine"})
    one.start()
    backup = cluster.backup()
    one.change(FILES[0], "second CA")

    cluster.restore(one, backup)

    assert not one.set_up().problems
    assert_runs(one, "first")
    assert ((one.dir / FILES[0]).read_text(), mine.read_text()) == ("first CA", "mine")
    assert (one.kept[0] / FILES[0]).read_text() == "second CA"


def test_servers_share_the_key_for_secrets_that_the_backup_lacks(cluster):
    one, two = cluster.server("one"), cluster.server("two")
    one.start()
    backup = cluster.backup()
    for server in (one, two):
        server.write({CONFIG: "secrets-encryption: true\n"})
    one.change(FILES[2], "enabled later")
    two.start()
    two.stop_for_restore()

    cluster.restore(one, backup)
    one.set_up()
    two.set_up()

    assert (one.dir / FILES[2]).read_text() == (two.dir / FILES[2]).read_text()


def test_server_that_never_had_the_old_token_refuses_and_then_takes_the_answer(cluster):
    cluster.key = ""
    (_, backup), two = rotated(cluster), cluster.server("two")
    two.write({f"{SERVER}/token": "second"})
    two.start()
    with pytest.raises(KvshimError) as refusal:
        cluster.restore(two, backup)
    assert says(refusal.value, wording("k3s_token.old_unknown"))
    assert two.accepted

    two.operator.answers = ["second", "first"]
    cluster.restore(two, backup)
    two.set_up()

    assert_runs(two, "second")


def test_script_can_give_the_old_token_in_a_variable(cluster, monkeypatch):
    cluster.key = ""
    (_, backup), two = rotated(cluster), cluster.server("two")
    two.write({f"{SERVER}/token": "second"})
    two.start()
    with monkeypatch.context() as patch:
        patch.setenv("K3S_TOKEN", "first")
        cluster.restore(two, backup)
    two.set_up()
    assert_runs(two, "second")


@pytest.mark.parametrize(
    ("files", "cause"),
    [
        ({CONFIG: "token: first\n"}, wording("k3s_token.overridden")),
        (
            {K3S_UNIT: "[Service]\nExecStart=k3s server --token-file=ROOT/t\n"},
            wording("k3s_token.flag"),
        ),
    ],
)
def test_settings_that_would_stop_k3s_are_refused_before_the_stop(cluster, files, cause):
    one, backup = rotated(cluster)
    one.write({name: text.replace("ROOT", str(one.root)) for name, text in files.items()})
    one.write({"t": "second"})
    with pytest.raises(KvshimError) as refusal:
        cluster.restore(one, backup)
    assert says(refusal.value, cause)
    assert one.accepted


def test_node_that_is_behind_the_backup_does_not_bring_its_token_back(cluster):
    one, (behind, _) = rotated(cluster)
    cluster.restore(one, cluster.backup(), present=behind)
    one.set_up()
    assert_runs(one, "second")


def test_unknown_latest_token_is_a_warning(cluster):
    one, backup = rotated(cluster)
    cluster.restore(one, backup, present=K3sBootstrap("0" * 12, "digest", 1 << 40))
    one.set_up()
    assert says(one.operator.said, wording("k3s_token.old_valid"))
    assert_runs(one, "first")


@pytest.mark.parametrize(
    ("module", "step"),
    [
        (node_units, "start_k3s"),
        (k3s_hooks, "rotate_forward"),
        (node_units, "restart_k3s"),
        (k3s_hooks, "save_rotation"),
    ],
)
@pytest.mark.parametrize("restores_again", [False, True])
def test_interrupted_restore_ends_on_the_latest_token(
    cluster, monkeypatch, module, step, restores_again
):
    one, backup = rotated(cluster)
    cluster.restore(one, backup)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):  # noqa: PT012
        patch.setattr(module, step, Mock(side_effect=KeyboardInterrupt))
        one.set_up()
    monkeypatch.setattr("time.gmtime", lambda: (2030, 1, 1, 0, 0, 0, 0, 1, 0))
    if restores_again:
        cluster.restore(one, backup)

    assert not one.set_up().problems

    assert_runs(one, "second")


def test_hook_finishes_a_restore_on_a_bare_machine(cluster):
    (_, backup), bare = rotated(cluster), cluster.server("bare")
    cluster.restore(bare, backup)
    assert bare.set_up().awaits_rotation

    bare.start()

    assert_runs(bare, "second")
    assert unfinished.noted() is None


def test_forgotten_restore_does_not_take_back_a_later_rotation(cluster):
    one, _ = rotated(cluster)
    one.write({"etc/kvshim/k3s-next-token": "0123456789ab\nsecond"})
    one.start()
    one.write({"etc/kvshim/k3s-next-token": "0123456789ab\nsecond"})
    one.rotate("third")
    one.start()
    assert_runs(one, "third")
