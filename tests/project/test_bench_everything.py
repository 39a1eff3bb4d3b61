"""`bench.everything` covers every command, and its meter and its ranking are right."""

import subprocess
import sys
import time

import pytest

from bench import page
from bench.everything import __main__ as everything
from bench.everything import commands, tables
from bench.everything.meter import RowCost, RowMeter
from kvshim.cli.commands import COMMANDS, find, subcommands
from tests.support.datastore import Datastore, Kind


def test_every_command_is_measured_or_listed_as_left_out():
    found = (find(row.name.replace(",", "").split()) for row in commands.KVSHIM_ROWS)
    measured = {command.name for command in found if command}
    left_out = [name for names in commands.LEFT_OUT.values() for name in names]
    runnable = [name for name in COMMANDS if name in measured or not subcommands(name)]
    assert sorted([*measured, *left_out]) == sorted(runnable)


def test_worst_rows_are_ranked_by_their_largest_excess():
    def costs(ours, etcd_seconds=None):
        etcd = {(Kind.ETCD, 9): RowCost(etcd_seconds, 0, 0, 0)} if etcd_seconds else {}
        return {(Kind.KVSHIM, 9): RowCost(*ours), (Kind.KVSHIM, 1): RowCost(99, 0, 0, 0)} | etcd

    rows = {f"harmless {n}": costs((0.1, 1, 0, None), 0.001) for n in range(10)} | {
        "slow": costs((10, 1, 0, None)),
        "slower than etcd": costs((9, 1, 0, 0), 1),
        "large": costs((1, 300, 0, 0)),
        "silent": costs((1, 1, 12, 0)),
        "blocking": costs((1, 1, 0, 1.5)),
    }
    _, *worst = page.rows_of(tables.worst_rows(rows, 9))
    assert len(worst) == 10
    assert [row[:3] for row in worst[:6]] == [
        ["slower than etcd", "6.0", "CPU"],
        ["blocking", "5.0", "pause"],
        ["silent", "4.0", "silence"],
        ["large", "3.0", "MiB"],
        ["slow", "2.0", "CPU"],
        ["harmless 9", "0.4", "CPU"],
    ]


@pytest.mark.long
def test_meter_sees_cpu_memory_silence_and_a_node_that_does_not_answer(tmp_path):
    meter = RowMeter()
    busy = "import time\nheld = b'x' * (64 << 20)\nwhile time.process_time() < 1: pass"

    def work():
        node.pause()
        list(meter.awaited(map(subprocess.check_call, [[sys.executable, "-c", busy]])))
        node.resume()
        time.sleep(0.2)

    with Datastore(Kind.KVSHIM, tmp_path) as node, meter.probing(node):
        cost = meter.measure(work)
    assert cost.cpu_seconds >= 1
    assert cost.mib >= 64
    assert cost.silence_seconds >= 1
    assert cost.pause_seconds >= 0.5


@pytest.mark.long
@pytest.mark.ci
def test_chosen_rows_run_at_a_tiny_size(capsys):
    assert everything.main(["--sizes=60", "--servers=kvshim", "--only=JSON.*(watch|HashKV)"]) == 0
    every, worst = capsys.readouterr().out.split(tables.RULE)
    names = ["JSON: puts under a watch", "JSON: watch from before the updates", "JSON: HashKV"]
    assert [row[0] for row in page.rows_of(every)[1:]] == names
    assert {row[0] for row in page.rows_of(worst)[1:]} == set(names)
