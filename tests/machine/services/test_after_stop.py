"""When K3s is restarted after its member has stopped. The story `production` has a real systemd."""

import os
import socket
import subprocess
from dataclasses import replace

import pytest

from kvshim.cli.main import main
from kvshim.config import service_variables
from kvshim.config.model import SetupFor
from kvshim.machine.facts import service_state
from kvshim.machine.facts.unit_state import UnitState
from kvshim.machine.kubernetes import distributions
from kvshim.machine.services import after_stop, hook_drop_ins
from kvshim.store.backend.member_file import MEMBER_NAME, MemberNote, write_member
from tests.machine.migration.made_up import K3S, installed
from tests.support.distributions import k3s_files
from tests.support.messages import says, wording

FIRST_STOP, HOUR = 1000, 3600
CRASH = ("crashed", 5)
FAILED_START = [CRASH, ("starting", 1)]
SHORT_RUN = [*FAILED_START, ("serving", 10)]


def states(phases):
    """Each second's state, from the first stop of a member that had served for long."""
    now, restarts, active_from, active_until, last = FIRST_STOP, 0, 1, FIRST_STOP, ""
    for phase, seconds in phases:
        restarts = {"crashed": restarts + 1, "stopped": 0}.get(last, restarts)
        active_from = now if phase == "serving" else active_from
        active_until = now if last == "serving" else active_until
        flags = (phase == "serving", phase == "stopped", phase == "crashed", phase == "starting")
        for second in range(now, now + seconds):
            yield UnitState(second, *flags, restarts, active_from, active_until)
        now, last = now + seconds, phase


def reports(phases):
    """The seconds at which an outage is reported, and whether the command has ended."""
    seen, fired = [], FIRST_STOP + after_stop.DOWN_SECONDS
    later = (seen.append(each) or each for each in states(phases) if each.read_at >= fired)
    times = [seen[-1].read_at - FIRST_STOP for _ in after_stop.outages(later, FIRST_STOP)]
    return times, next(later, None) is not None


TIMELINES = {
    "upgrade": ([("stopped", 0), ("starting", 3), ("serving", HOUR)], []),
    "one crash": ([*FAILED_START, ("serving", HOUR)], []),
    "stop of 59 seconds": ([("stopped", 59), ("starting", 3), ("serving", HOUR)], []),
    "slow start": ([("stopped", 0), ("starting", HOUR), ("serving", HOUR)], []),
    "slow start after crashes": ([*FAILED_START * 3, ("starting", HOUR), ("serving", 99)], []),
    "crash after an upgrade": (
        [("stopped", 0), ("starting", 50), ("serving", 8), *FAILED_START, ("serving", HOUR)],
        [],
    ),
    "crash after a recovery": (
        [*FAILED_START * 3, ("serving", 40), *FAILED_START, ("serving", HOUR)],
        [],
    ),
    "crashes far apart": ([*FAILED_START, ("serving", 50)] * 9, []),
    "stop": ([("stopped", HOUR)], [60]),
    "stop, start, stop": ([("stopped", 40), ("serving", 10), ("stopped", HOUR)], [110]),
    "stop in a slow start": ([("stopped", 0), ("starting", 200), ("stopped", HOUR)], [200]),
    "failing starts for hours": ([*FAILED_START * 2000, ("serving", 99)], [60]),
    "slowly failing starts": ([*[CRASH, ("starting", 70)] * 9, ("serving", 99)], [75]),
    "short runs for hours": ([*SHORT_RUN * 900, *FAILED_START, ("serving", 99)], [64]),
    "second outage": (
        [*FAILED_START * 20, ("serving", 10), *FAILED_START * 99, ("stopped", HOUR)],
        [60, 190],
    ),
}


@pytest.mark.parametrize("name", TIMELINES)
def test_each_outage_of_a_minute_is_reported_once(name):
    phases, expected = TIMELINES[name]
    assert reports(phases) == (expected, True)


class Machine:
    """A member of three, and an active K3s that uses it."""

    def __init__(self, root, journal):
        self.root, self.data_dir, self._journal = root, root / "data", journal
        self.k3s, self.jobs = {"ActiveState": "active"}, []
        self.data_dir.mkdir()
        self.write_note(peers={2: (), 3: ()})
        self.listen_at("https://0.0.0.0:2379")
        self.point_k3s_to("https://127.0.0.1:2379")

    def write_note(self, **fields):
        write_member(self.data_dir, replace(MemberNote(), **fields))

    def listen_at(self, urls, others=""):
        settings = f"ETCD_DATA_DIR={self.data_dir}\nETCD_LISTEN_CLIENT_URLS={urls}\n{others}"
        service_variables.VARIABLES.write_text(settings)

    def point_k3s_to(self, urls):
        installed(self.root, k3s_files() | {K3S: f"datastore-endpoint: {urls}"})

    def systemctl(self, command, **_):
        if command[1] != "show":
            self.jobs.append(command[1])
        shown = "".join(f"{name}={value}\n" for name, value in self.k3s.items())
        return subprocess.CompletedProcess(command, 0, shown, "")

    def after_outage(self):
        """The jobs that systemd gets, and the message in the journal."""
        after_stop.restart_k3s(61)
        try:
            return self.jobs, self._journal.recv(4096, socket.MSG_DONTWAIT).decode()
        except BlockingIOError:
            return self.jobs, ""


@pytest.fixture
def machine(tmp_path, monkeypatch):
    monkeypatch.setattr(distributions, "ROOT", tmp_path)
    monkeypatch.setattr(service_variables, "VARIABLES", tmp_path / "variables")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journal:
        journal.bind("")
        monkeypatch.setattr(after_stop, "_JOURNAL", journal.getsockname())
        made = Machine(tmp_path, journal)
        monkeypatch.setattr(service_state.subprocess, "run", made.systemctl)
        yield made


def test_k3s_is_restarted_even_if_a_wrong_setting_stops_the_member(machine):
    machine.listen_at("https://0.0.0.0:2379", "ETCD_QUOTA_BACKEND_BYTES=much")
    jobs, message = machine.after_outage()
    assert jobs == ["try-restart"]
    assert says(message, wording("after_stop.restarting", seconds=61))


def test_k3s_of_a_single_server_is_not_restarted(machine):
    machine.write_note(peers={})
    assert machine.after_outage() == ([], "")


@pytest.mark.parametrize("state", ["inactive", "failed", "activating", "deactivating", "active"])
def test_k3s_that_does_not_run_or_is_about_to_stop_is_not_restarted(machine, state):
    machine.k3s = {"ActiveState": state, "Job": "7" if state == "active" else ""}
    assert machine.after_outage() == ([], "")


@pytest.mark.parametrize(
    "urls",
    [
        "https://127.0.0.1:2379,https://198.51.100.2:2379",
        "https://198.51.100.2:2379",
        "https://127.0.0.1:12379",
        "postgres://127.0.0.1:2379/k3s",
        "''",
    ],
)
def test_k3s_with_another_store_is_not_restarted(machine, urls):
    machine.point_k3s_to(urls)
    assert machine.after_outage() == ([], "")


DAMAGE = {
    "missing": lambda path: path.parent.rmdir(),
    "damaged": lambda path: path.write_text("{"),
    "without members": lambda path: path.write_text("{}"),
    "pipe": os.mkfifo,
}


@pytest.mark.parametrize("name", DAMAGE)
def test_k3s_is_not_restarted_without_a_record_of_the_members(machine, name):
    (machine.data_dir / MEMBER_NAME).unlink()
    DAMAGE[name](machine.data_dir / MEMBER_NAME)
    jobs, message = machine.after_outage()
    assert jobs == []
    assert says(message, wording("after_stop.unknown"))


def test_drop_ins_are_written_once_and_only_for_k3s(machine, tmp_path, monkeypatch):
    monkeypatch.setattr(hook_drop_ins, "FOLDER", folder := tmp_path / "units")
    hook_drop_ins.install(SetupFor.K0S)
    assert not folder.exists()
    shown = [line[2:] for line in hook_drop_ins.described(SetupFor.K3S) if line[0] == " "]

    hook_drop_ins.install(SetupFor.K3S)

    files = (folder / "kvshim.service.d/k3s.conf", folder / "k3s.service.d/kvshim.conf")
    assert shown == [line for file in files for line in file.read_text().splitlines()]
    assert list(hook_drop_ins.described(SetupFor.K3S)) == []


@pytest.mark.parametrize("name", ["after-stop", "before-k3s", "keep-token"])
def test_commands_that_installed_units_name_exist(monkeypatch, name):
    monkeypatch.setattr("kvshim.cli.hooks.run", lambda arguments: 7)
    assert main([name]) == 7
