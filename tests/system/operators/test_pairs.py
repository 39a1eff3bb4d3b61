"""The status of a pair with a tie-breaker is a true prediction, and its advice works."""

import re
import shutil
import sys

import pytest

from tests.support.messages import says, wording
from tests.support.waiting import wait_until
from tests.system.operators.fleet import SETTLE_SECONDS_MAX, formed_fleet
from tests.system.operators.prediction import check_prediction, cures_in
from tests.system.pair.pair import shared_folder

RENEWS_OFTEN = (
    "import sys; from kvshim.cluster.tie_breaker import renewal; renewal.BALLOT_SECONDS = 0.9; "
    "from kvshim.cli.main import main; sys.exit(main())"
)


@pytest.fixture
def program():
    return ()


@pytest.fixture
def fleet(tmp_path, program):
    with shared_folder() as share, formed_fleet(tmp_path, 2, program, share) as formed:
        formed.run(formed.nodes[0], "kvshim roles --tie-breaker backups")
        formed.wait_healthy(formed.nodes)
        yield formed


def eventually(fleet, look):
    return wait_until(look, SETTLE_SECONDS_MAX, fleet.describe, every=0.2)


def causes(status):
    return {each["code"]: each["text"] for each in status.get("causes", ())}


def may_fail(status):
    return status["quorum"]["failures_tolerated"] if status else 0


def metric(node):
    return re.findall(r'kvshim_tie_breaker_state\{state="(.*)"\} 1', node.page("/metrics")[1])


def depend_on(fleet, survivor):
    """Kill its partner as soon as either status allows that, even one with warnings."""
    status = eventually(fleet, lambda: next(filter(may_fail, map(fleet.status, fleet.nodes)), None))
    check_prediction(fleet, status, [survivor])


def wait_for_reason(fleet, node, reason):
    eventually(fleet, lambda: says(causes(fleet.status(node)).get("no-quorum", ""), reason))
    code, page = node.page("/readyz?verbose")
    assert code == 503
    assert says(page, reason)


@pytest.mark.long
def test_status_predicts_failovers_after_deleted_ballots_and_a_return(fleet):
    a, b = fleet.nodes
    tickets = list(fleet.backups.glob("tie-breaker/*/*/ticket-*"))
    assert tickets
    for ticket in tickets:
        ticket.unlink(missing_ok=True)
    depend_on(fleet, a)
    depend_on(fleet, b)


def test_lost_destination_is_a_warning_until_it_returns(fleet):
    away = fleet.backups.rename(fleet.backups.with_name("away"))
    fleet.backups.touch()
    for node in fleet.nodes:
        status = fleet.status(node)
        assert (status["can_write"], may_fail(status)) == (True, 0)
        assert "tie-breaker" in causes(status)
        assert (metric(node), node.page("/readyz")[0]) == (["not-ready"], 200)
    fleet.run(fleet.nodes[0], "kvshim status --check; test $? = 5")
    warning = wording("diagnosis.tie_breaker_not_ready")
    eventually(fleet, lambda: any(says(each.body, warning) for each in fleet.inbox.of("problem")))
    fleet.backups.unlink()
    away.rename(fleet.backups)
    depend_on(fleet, fleet.nodes[1])


def test_winner_reports_one_copy_and_its_advice_replaces_the_partner(fleet):
    a, b = fleet.nodes
    b.terminate()
    b.set_flags(f"--heartbeat-url-file={fleet.inbox.heartbeat_file}")
    b.launch()
    fleet.wait_healthy(fleet.nodes)
    remote = f"kvshim status --endpoints {b.client_url} --cluster"
    assert "0 or more may fail" in fleet.run(b, remote)
    a.kill()
    shutil.rmtree(a.data_dir)
    fleet.write()
    beats = fleet.inbox.heartbeats
    message = fleet.inbox.wait("problem", "--replace a")
    assert says(message.body, wording("diagnosis.one_copy", partner="a", name="b"))
    eventually(fleet, lambda: fleet.inbox.heartbeats > beats + 1)
    assert (metric(b), b.page("/readyz")[0], b.page("/health")[0]) == (["alone"], 200, 200)
    for line in ("kvshim status", remote):
        assert "1 of 2 reached, 0 may fail" in fleet.run(b, line)
    fleet.run(b, "kvshim roles --standbys 1")
    fleet.join(a, fleet.run(b, cures_in(message.body)[0][0]))
    fleet.inbox.wait("resolved", "one copy")
    depend_on(fleet, a)


def test_stale_node_says_why_it_waits(fleet):
    a, b = fleet.nodes
    b.kill()
    fleet.write()
    a.kill()
    b.launch()
    wait_for_reason(fleet, b, wording("diagnosis.tie_breaker_lost", name="b", winner="a"))
    fleet.run(b, "kvshim status; test $? = 3")
    fleet.inbox.wait("problem", "`kvshim recover` on b")
    shutil.rmtree(fleet.backups / "tie-breaker")
    wait_for_reason(fleet, b, wording("diagnosis.ticket_missing", name="b"))
    a.launch()
    depend_on(fleet, b)


def test_node_that_starts_alone_only_has_to_wait(fleet):
    a, b = fleet.nodes
    a.pause()
    b.kill()
    a.kill()
    b.launch()
    wait_for_reason(fleet, b, wording("diagnosis.tie_breaker_claim_due", name="b"))
    eventually(fleet, lambda: fleet.status(b)["can_write"])
    fleet.run(b, "kvshim remove-node a")
    fleet.wait_healthy([b])
    fleet.require_everything(b)
    assert metric(b) == ["unused"]


@pytest.mark.parametrize("program", [(sys.executable, "-c", RENEWS_OFTEN)], ids=["renews-often"])
def test_routine_renewals_show_nowhere(fleet):
    (folder,), ballots = fleet.backups.glob("tie-breaker/*"), set()
    while len(ballots) < 10:
        ballots.update(folder.iterdir())
        for node in fleet.nodes:
            status = fleet.status(node)
            assert (may_fail(status), metric(node)) == (1, ["ready"]), status["causes"]
    assert not fleet.inbox.of("problem", "tie-breaker")
