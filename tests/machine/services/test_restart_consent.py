"""`setup` and `install-service` ask before a restart that would end the quorum."""

from types import SimpleNamespace

import pytest

from kvshim.admin.status import NodeStatus
from kvshim.base.json_values import from_json
from kvshim.cli.main import main
from kvshim.cluster.operator.admin_socket import NoAnswer
from kvshim.cluster.operator.status_values import with_diagnosis
from kvshim.machine.facts import service_state, unfinished
from kvshim.machine.facts.state import HostState
from kvshim.machine.services import restart_consent, service
from kvshim.machine.setup import ordering, procedure
from kvshim.machine.setup.plan import SetupPlan
from tests.cluster.operator.answers import ANSWER, member
from tests.machine.facts.made_up import MadeUpHost
from tests.machine.setup.setup_operator import operating
from tests.support.messages import says, wording

COMMANDS = pytest.mark.parametrize("command", ["setup", "install-service"])
CHANGE = "--quota-backend-bytes=4GiB"
ENDS_QUORUM = wording("restarts.ends_quorum", reason=wording("restarts.unreachable", name="c"))


@pytest.fixture
def node(tmp_path, monkeypatch):
    """A voter of three, of which one is down. `writes` has each step that would change it."""
    machine = MadeUpHost.below(tmp_path, monkeypatch)
    machine.enter(HostState.NODE)
    machine.saved |= {"setup-for": "k3s", "data-dir": str(machine.data_dir), "backup-to": ""}

    def ask_node(_data_dir):
        if made.answer is None:
            raise NoAnswer("stopped")
        return with_diagnosis(from_json(NodeStatus, made.answer), reads=True, writes=True)

    def write(*_, **__):
        made.writes += 1
        return 0

    for name in ("check", "require_root_and_systemd", "warn_of_failing_backups"):
        monkeypatch.setattr(service, name, lambda *_: None)
    for module, name in (
        (service, "install"),
        (procedure, "complete"),
        (procedure, "complete_fetch"),
    ):
        monkeypatch.setattr(module, name, write)
    monkeypatch.setattr(procedure, "_choose", lambda *_, **__: None)
    monkeypatch.setattr(ordering, "other_members", lambda _: {})
    monkeypatch.setattr(service_state, "is_running_and_enabled", lambda: True)
    monkeypatch.setattr(restart_consent, "ask_node", ask_node)
    monkeypatch.setattr(unfinished, "NOTE", tmp_path / "unfinished")
    with operating(tmp_path, monkeypatch) as operator:
        made = SimpleNamespace(operator=operator, saved=machine.saved, answer=ANSWER, writes=0)
        yield made


@COMMANDS
def test_script_needs_a_flag_to_end_the_quorum(node, command, capsys):
    assert (main([command, CHANGE]), node.writes) == (1, 0)
    said = capsys.readouterr().err
    assert says(said, ENDS_QUORUM)
    assert restart_consent.ALLOW_OUTAGE in said
    assert (main([command, restart_consent.ALLOW_OUTAGE, CHANGE]), node.writes) == (0, 1)


@COMMANDS
@pytest.mark.parametrize(("answer", "code", "writes"), [("no", 1, 0), ("yes", 0, 1)])
def test_terminal_is_asked_before_anything_is_written(
    node, capsys, *, command, answer, code, writes
):
    node.operator.types(answer)
    assert (main([command, CHANGE]), node.writes) == (code, writes)
    assert says(capsys.readouterr().out, ENDS_QUORUM)


@COMMANDS
@pytest.mark.parametrize("members", ["", "a", "abc"], ids=["stopped", "sole voter", "all there"])
def test_harmless_restart_is_not_asked_about(node, command, members):
    listed = [member(n, name, reached=True, leads=n == 1) for n, name in enumerate(members, 1)]
    node.answer = ANSWER | {"members": listed} if members else None
    assert (main([command, CHANGE]), node.writes) == (0, 1)


@pytest.mark.parametrize("flags", [[], [CHANGE, "--dry-run"]])
def test_setup_that_restarts_nothing_does_not_ask(node, flags, monkeypatch):
    monkeypatch.setattr(procedure, "described", lambda *_: ())
    assert main(["setup", *flags]) == 0


@pytest.mark.parametrize(("answer", "code", "writes"), [("no", 1, 0), ("yes", 0, 2)])
def test_setup_asks_once_and_before_it_fetches_a_missed_change(
    node, monkeypatch, *, answer, code, writes
):
    missed = SetupPlan(node.saved, node.saved | {"backup-keep": "48h"})
    monkeypatch.setattr(ordering, "missed_changes", lambda *_: ("192.0.2.2:2380", missed))
    node.operator.types(answer)
    assert (main(["setup", CHANGE]), node.writes) == (code, writes)
    assert len(node.operator.questions) == 1
