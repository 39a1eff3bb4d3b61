"""`recover` and `restore --replace` refuse on any sign of life, and never because of silence."""

import asyncio
import shutil
import socket
import threading
from contextlib import closing

import pytest

from kvshim.advice.detection import own_machine
from kvshim.advice.machine import Machine
from kvshim.advice.node_setup import NodeSetup
from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.markers import Mark
from kvshim.base.advice import Step
from kvshim.base.component import cancel_and_wait
from kvshim.cli.data import recover, restore
from kvshim.cluster.operator.newest_data import ACCEPT_LOSS, Candidate, DataComparison, End, Origin
from kvshim.logs import make_logger
from kvshim.node.startup import founding
from kvshim.node.startup.initial_members import initial_members
from kvshim.recovery.comparison import data_survey, refused_process
from kvshim.recovery.comparison.member_survey import Sign
from kvshim.recovery.offline import second_writer
from kvshim.recovery.offline.offline_member import RecoverError
from kvshim.recovery.offline.second_writer import ALLOW_RUNNING, RestoreSource, refuse_beside_writer
from kvshim.store.backend.datadir import DataDir
from tests.config.helpers import config_of
from tests.pki.cluster import KeptLines
from tests.recovery import data_dirs
from tests.support.backups import Source
from tests.support.importing import ACCEPT
from tests.support.messages import pattern, says, wording
from tests.support.terminal import paste

pytestmark = [pytest.mark.long, pytest.mark.ci]


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(second_writer, "WATCH_SECONDS", 0)


@pytest.fixture
def member(tmp_path, monkeypatch):
    """One of three voters. Returns it with the socket of b, which does not listen yet."""
    monkeypatch.setattr(data_survey, "SECONDS_MAX", 1)
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        monkeypatch.setitem(data_dirs.PORTS, "b", other.getsockname()[1])
        yield asyncio.run(data_dirs.formed(tmp_path / "data")), other


def run_recover(made, *options):
    return recover.run(["--from-this-node", "--yes", f"--data-dir={made.clean}", *options])


def run_restore(made, *options):
    where = f"--from={made.early}/kv-1.db", f"--data-dir={made.clean}"
    return restore.run([*where, "--replace", ACCEPT, *options])


def break_dns(monkeypatch, code, before=lambda: None):
    """Take every host for a name, whose lookup fails."""

    def look_up(*_, flags=0, **__):
        if not flags:
            before()
        raise socket.gaierror(code, "lookup failed")

    monkeypatch.setattr(socket, "getaddrinfo", look_up)


@pytest.mark.parametrize(
    ("run", "override"),
    [(run_recover, ALLOW_RUNNING), (run_recover, ACCEPT_LOSS), (run_restore, ALLOW_RUNNING)],
)
def test_dead_name_server_needs_an_override(member, monkeypatch, capsys, run, override):
    made, _ = member
    break_dns(monkeypatch, socket.EAI_AGAIN)
    with pytest.raises(RecoverError, match=ALLOW_RUNNING):
        run(made)
    assert not (made.clean / "backups").exists()
    assert run(made, override) == 0
    assert (Sign.NOT_RESOLVED in capsys.readouterr().out) == (run is run_recover)


def test_slow_lookup_prevents_a_recovery(member, monkeypatch):
    answer = threading.Event()
    break_dns(monkeypatch, socket.EAI_NONAME, lambda: answer.wait(5))
    with pytest.raises(RecoverError, match=Sign.NOT_RESOLVED):
        run_recover(member[0])
    answer.set()


def test_hanging_lookup_does_not_delay_the_refusal_of_a_second_run(member, monkeypatch):
    answer, lookups = threading.Event(), []

    def hang():
        lookups.append("begun")
        answer.wait(20)
        lookups.append("ended")

    break_dns(monkeypatch, socket.EAI_AGAIN, hang)
    monkeypatch.setattr(refused_process, "CALL_SECONDS", 0.5)
    with closing(DataDir.open(member[0].clean)) as directory:
        refused_process.explained_refusal(directory, config_of([]))
    assert set(lookups) == {"begun"}
    answer.set()


@pytest.mark.parametrize("run", [run_recover, run_restore])
def test_members_whose_names_are_gone_block_nothing(member, monkeypatch, run):
    break_dns(monkeypatch, socket.EAI_NONAME)
    assert run(member[0]) == 0


@pytest.mark.parametrize("run", [run_recover, run_restore])
def test_frozen_member_prevents_a_new_cluster(member, run):
    made, other = member
    other.listen()
    with pytest.raises(RecoverError, match=Sign.LISTENS):
        run(made)


async def test_empty_member_that_waits_to_bootstrap_blocks_nothing(member, tmp_path, monkeypatch):
    made, other = member
    monkeypatch.setattr(data_survey, "SECONDS_MAX", 60)
    monkeypatch.setattr(founding, "_QUIET_SECONDS", 3600)
    other.close()
    config = config_of([*data_dirs.flags_of("b"), f"--listen-peer-urls={data_dirs.url_of('b')}"])
    logger = make_logger(KeptLines(), [], 50)
    waiting = asyncio.create_task(
        founding.wait_for_all(initial_members(config), config, tmp_path, logger)
    )
    try:
        assert await asyncio.to_thread(run_recover, made) == 0
        assert not waiting.done()
    finally:
        await cancel_and_wait(waiting)


def test_stopped_node_is_not_told_to_stop(member, capsys):
    assert recover.run([f"--data-dir={member[0].clean}"]) == 0
    assert says(capsys.readouterr().out, wording("diagnosis.keep_node_stopped"))


def test_running_member_with_newer_data_is_named_and_not_overridden(member, monkeypatch):
    here = own_machine(member[0].clean)
    own = Candidate(Origin.THIS_NODE, "a", End(2, 5), here)
    newer = Candidate(Origin.MEMBER, "b", End(2, 9), here)
    compared = DataComparison([own, newer], running=["b"], signs_of_life={2: "SIGN"})
    monkeypatch.setattr(recover, "compare_now", lambda *_: compared)
    with pytest.raises(RecoverError, match=pattern(wording("recover.member_ahead", member="b"))):
        run_recover(member[0])
    with pytest.raises(RecoverError, match=ACCEPT_LOSS):
        run_recover(member[0], ALLOW_RUNNING)


@pytest.mark.parametrize("signs", [{}, {2: "SIGN"}])
def test_advice_of_a_refused_recovery_keeps_its_options(member, monkeypatch, tmp_path, signs):
    own = Candidate(Origin.THIS_NODE, "a", End(2, 5), own_machine(member[0].clean))
    other = Candidate(Origin.MEMBER, "b", End(2, 9), Machine(name="b"), is_fork=True)
    compared = DataComparison([own, other], running=["b"], signs_of_life=signs)
    monkeypatch.setattr(recover, "compare_now", lambda *_: compared)
    with pytest.raises(RecoverError) as refused:
        run_recover(member[0], "--new-ca", f"--backup-dir={tmp_path}/old data")
    here, on_other = [step.command for step in refused.value.steps if step.command]
    assert "--new-ca" in here
    assert "--new-ca" in on_other
    assert "--backup-dir" not in on_other
    paste(here)
    assert list(tmp_path.glob("old data/*/raft.db"))


def test_new_ca_is_still_advised_for_a_node_that_needs_no_recovery(member, monkeypatch):
    own = Candidate(Origin.THIS_NODE, "a", End(2, 5), own_machine(member[0].clean))
    compared = DataComparison([own], running=["b"], can_start=True, signs_of_life={2: "SIGN"})
    monkeypatch.setattr(recover, "compare_now", lambda *_: compared)
    with pytest.raises(RecoverError) as refused:
        run_recover(member[0], "--new-ca")
    (step,) = [step for step in refused.value.steps if step.command]
    assert "--new-ca" in step.command
    assert step.condition


def test_refused_restore_advises_a_start_before_a_replacement(member, monkeypatch):
    compared = DataComparison(running=["b"], rejoin=[Step("REJOIN")], signs_of_life={2: "SIGN"})
    monkeypatch.setattr(second_writer, "compare_now", lambda *_: compared)
    with pytest.raises(RecoverError, match=r"(?s)start.*REJOIN"):
        run_restore(member[0])


def test_refused_restore_is_not_turned_into_a_recovery(member, monkeypatch):
    """That would keep the state which the operator wants to leave, and compact its history."""
    here = own_machine(member[0].clean)
    own = Candidate(Origin.THIS_NODE, "a", End(2, 5), here)
    compared = DataComparison([own], running=["b"], signs_of_life={2: "SIGN"})
    monkeypatch.setattr(second_writer, "compare_now", lambda *_: compared)
    with pytest.raises(RecoverError) as refused:
        run_restore(member[0])
    steps = refused.value.steps
    assert [step.command for step in steps if step.command] == [here.kvshim("recover")]
    assert all(step.condition for step in steps)
    assert steps[-1].loses


@pytest.fixture
async def source(tmp_path):
    """A stopped member in `source` that knows no others, with backups in `nas`."""
    (tmp_path / "nas").mkdir()
    with closing(Source(tmp_path / "source", await Folder.open(tmp_path / "nas"))) as source:
        source.write(5)
        await source.copy()
    return source


def watch(path, meanwhile):
    """What the check has printed."""
    said = []

    def on_step(line):
        if not said:
            meanwhile()
        said.append(line)

    with closing(DataDir.open(path)) as directory:
        refuse_beside_writer(directory, on_step, RestoreSource(str(path.with_name("nas"))))
    return said


def send_idle_marker(source):
    name = source.folder + Mark(source.index, source.time_ms + 5000).idle_file
    (file := source.directory.with_name("nas") / name).parent.mkdir()
    file.touch()


@pytest.mark.parametrize("directory", ["source", "empty"])
async def test_idle_cluster_that_sends_backups_prevents_a_restore(source, tmp_path, directory):
    assert watch(tmp_path / directory, lambda: None)
    with pytest.raises(RecoverError, match=pattern(wording("recover.sending", cluster="c1"))):
        watch(tmp_path / directory, lambda: send_idle_marker(source))


async def test_drill_beside_a_running_cluster_is_pointed_to_a_rehearsal(source, tmp_path):
    with pytest.raises(RecoverError, match="--rehearse"):
        watch(tmp_path / "empty", lambda: send_idle_marker(source))


async def test_separate_cluster_is_refreshed_from_a_running_one(source, tmp_path):
    staging = await data_dirs.plain(tmp_path / "staging")
    assert not watch(staging.clean, lambda: send_idle_marker(source))


async def test_unreachable_backups_are_named_and_block_nothing(source, tmp_path):
    def unplug():
        shutil.rmtree(tmp_path / "nas")
        (tmp_path / "nas").symlink_to("nas")

    assert says(watch(source.directory, unplug)[-1], wording("recover.not_watched"))


@pytest.mark.parametrize("run", [run_recover, run_restore])
def test_unmounted_backups_are_named_and_block_nothing(member, tmp_path, capsys, run):
    (nas := tmp_path / "nas").mkdir()
    NodeSetup(str(nas)).record(member[0].clean)
    assert run(member[0]) == 0
    assert says(capsys.readouterr().out, wording("recover.unchecked", url=nas))
