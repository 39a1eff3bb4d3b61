"""When a restart is over, for `kvshim status --wait`, and when one would end the quorum."""

import json
import subprocess
from contextlib import nullcontext
from dataclasses import replace

import pytest

from kvshim.admin.status import NodeStatus
from kvshim.admin.status_codes import StatusCode
from kvshim.base.json_values import from_json
from kvshim.base.version import KVSHIM_VERSION
from kvshim.cli.cluster import status, status_wait
from kvshim.cli.main import main
from kvshim.cluster.operator.admin_socket import NotRunning
from kvshim.cluster.operator.member_causes import NOT_PROVED, not_storing
from kvshim.cluster.operator.restarts import why_restart_ends_quorum, why_unsettled
from kvshim.cluster.operator.status_values import with_diagnosis
from kvshim.config import service_variables
from kvshim.machine.facts import service_state, unit_state
from tests.cluster.operator.answers import ANSWER, member
from tests.support.messages import says, wording

KINDS = {
    "V": {},
    "x": {"reached": False, "lag_entries": None},
    "l": {"lag_entries": 9_000},
    "S": {"role": "standby"},
    "s": {"role": "standby", "reached": False, "lag_entries": None},
    "F": {"role": "front end"},
}
BACKUPS = StatusCode.BACKUP_FAILING.cause("backups fail")
NOSPACE = [{"member_id": "1", "alarm": "NOSPACE"}]


def seen(kinds: str, *reported, leader: int = 1, **values) -> NodeStatus:
    """The status of the first of these members, which are named a, b, c and so on."""
    members = [
        member(n, "abcde"[n - 1], reached=True, leads=n == leader) | KINDS[kind]
        for n, kind in enumerate(kinds, 1)
    ]
    own = {"members": members, "leader_id": str(leader), "kvshim_version": KVSHIM_VERSION}
    return with_diagnosis(
        from_json(NodeStatus, ANSWER | own | values),
        reads=bool(leader),
        writes=bool(leader),
        reported=reported,
        is_proved=NOT_PROVED not in reported,
        has_own_ca=True,
    )


def unreachable(name: str) -> str:
    return wording("restarts.unreachable", name=name)


CASES = {
    # The status; a part of what `--wait` awaits; why a restart would end the quorum.
    "sole voter": (seen("V"), "", ""),
    "sole voter with a standby": (seen("VS"), "", ""),
    "three": (seen("VVV"), "", ""),
    "failing backups": (seen("VVV", BACKUPS), "", ""),
    "standby down": (seen("VVVs"), "", ""),
    "one of three down": (seen("VVx"), unreachable("c"), unreachable("c")),
    "one of three lags": (seen("VVl"), "9000", "9000"),
    "one of three is stuck": (seen("VVV", not_storing("c", 3)), "c is", "c is"),
    "this one is stuck": (seen("VVV", not_storing("a", 1), leader=2), "a is", ""),
    "this standby is stuck": (seen("SVVV", not_storing("a", 1), leader=2), "a is", ""),
    "standby beside a lost voter": (seen("SVVx", leader=2), unreachable("d"), ""),
    "one of five down": (seen("VVVVx"), unreachable("e"), ""),
    "two of five down": (seen("VVVxx"), unreachable("d"), f"{unreachable('d')}; e"),
    "no quorum": (seen("Vxx", leader=0), "no leader", ""),
    "not proved": (seen("VVV", NOT_PROVED), NOT_PROVED.text, ""),
    "full, with one down": (seen("VVx", alarms=NOSPACE), "NOSPACE", unreachable("c")),
    "two": (seen("VV"), "", wording("restarts.needs_both")),
    "one of two lags": (seen("Vl"), "9000", "9000"),
    "pair": (seen("VV", tie_breaker="ready"), "", ""),
    "pair not ready": (seen("VV", tie_breaker="not-ready"), "tie-breaker", "both"),
    "winner": (seen("Vx", tie_breaker="alone"), unreachable("b"), "alone"),
    "loser": (seen("lV", tie_breaker="alone", leader=2), "9000", ""),
    "front ends": (seen("FF"), "", ""),
}


@pytest.mark.parametrize(("found", "awaited", "why_needed"), CASES.values(), ids=CASES)
def test_restart_is_judged_by_the_voters(found, awaited, why_needed):
    for reason, part in (
        (why_unsettled(found), awaited),
        (why_restart_ends_quorum(found), why_needed),
    ):
        assert part in reason
        assert bool(reason) == bool(part)


class Service:
    """Each poll finds the next of `moments`: systemd's job, and the node's answer."""

    def __init__(self, directory) -> None:
        self.directory = directory
        self.moments: list[tuple[str, NodeStatus | None]] = []

    def wait(self, *flags: str) -> int:
        return main(["status", "--wait", f"--data-dir={self.directory}", *flags])

    def systemctl(self, *words: str) -> subprocess.CompletedProcess[str]:
        shown = f"ActiveState=active\nJob={self.moments[0][0]}"
        return subprocess.CompletedProcess(words, 0, shown, "")

    def ask(self, *_, **__) -> NodeStatus:
        if (answer := self.moments.pop(0)[1]) is None:
            raise NotRunning("no node is running")
        return answer


@pytest.fixture
def service(tmp_path, monkeypatch):
    made = Service(tmp_path)
    monkeypatch.setattr(service_variables, "service_data_dir", lambda: tmp_path)
    monkeypatch.setattr(service_state, "has_systemd", lambda: True)
    monkeypatch.setattr(service_state, "is_known", lambda: False)
    monkeypatch.setattr(unit_state, "systemctl", made.systemctl)
    monkeypatch.setattr(status, "ask_node", made.ask)
    monkeypatch.setattr(status_wait, "POLL_SECONDS", 0)
    return made


HEALTHY = seen("VVV")
OF_0_8_0 = replace(HEALTHY, kvshim_version=None)


def test_wait_outlasts_a_pending_restart_and_the_old_process(service, monkeypatch, capsys):
    tasks = []
    monkeypatch.setattr(status_wait, "named_task", lambda title: nullcontext(tasks.append(title)))
    restart = [("7", HEALTHY), ("7", None), ("7", None), ("", seen("VVx"))]
    service.moments = [("", OF_0_8_0), *restart, ("", HEALTHY)]
    assert service.wait() == 0
    assert not service.moments
    out = capsys.readouterr().out
    assert (out[:4], out.count("\n")) == ("OK: ", 1)
    old, pending, _stopped, _still_stopped, voter = tasks
    assert says(old, wording("restarts.other_version", "systemctl restart kvshim"))
    assert says(pending, wording("restarts.pending"))
    assert says(voter, unreachable("c"))


@pytest.mark.parametrize(
    ("answer", "code", "cause"),
    [
        (None, 1, "no node is running"),
        (seen("Vxx", leader=0), 3, "no leader"),
        (seen("VVx"), 5, unreachable("c")),
        (OF_0_8_0, 5, wording("restarts.other_version")),
    ],
)
def test_wait_fails_with_the_cause(service, capsys, answer, code, cause):
    service.moments = [("", answer)]
    assert service.wait("--timeout=0") == code
    out, err = capsys.readouterr()
    assert says(err, cause)
    assert ("MEMBER" in out) == (answer is not None)


def test_other_warnings_fail_a_wait_only_with_check(service, capsys):
    service.moments = [("", seen("VVV", BACKUPS))] * 3
    assert service.wait("-o", "json") == 0
    assert json.loads(capsys.readouterr().out)["healthy"] is False
    assert (service.wait(), service.wait("--check")) == (0, 5)
    assert capsys.readouterr().out.count(f"WARNING: {BACKUPS.text}") == 2


@pytest.mark.parametrize(
    "flags",
    ["--wait --watch", "--wait --endpoints=127.0.0.1:1", "--timeout=1s", "--wait --timeout=5"],
)
def test_wait_refuses_flags_that_do_not_fit(tmp_path, flags):
    assert main(["status", f"--data-dir={tmp_path}", *flags.split()]) == 2
