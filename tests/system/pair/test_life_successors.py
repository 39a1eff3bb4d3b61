"""What follows a pair: recover, restore, import, export, a move, and an older version."""

from pathlib import Path

import pytest

from kvshim.base.version import AUTOMATIC_VERSION
from kvshim.logs import LogEvent
from tests.support.messages import says, wording
from tests.support.previous_versions import made_up_program
from tests.support.terminal import commands_in, paste_all, steps_in
from tests.support.waiting import wait_until
from tests.system.cluster.damage import KEYS, keys_at
from tests.system.cluster.joined_nodes import command, error_of, run, wait_on_nodes
from tests.system.cluster.member import Member
from tests.system.cluster.outdated import serve_anyway, wait_advice
from tests.system.cluster.repairs import lines, store_of
from tests.system.pair.conftest import FormPair
from tests.system.pair.life import advice_of, winner_and_stale
from tests.system.pair.pair import SECONDS_MAX, Pair, data_of, status_of

nightly = pytest.mark.nightly(part="pairs")
RECOVER = "recover", "--from-this-node", "--yes"
MAY_BE_AHEAD = wording("recover.partner_may_be_ahead")
AFTER_A_PAIR = wording("recover.after_a_pair")


def check_locked_out(pair: Pair, share: Path, successor: Member, old: Member) -> None:
    """The old node cannot win, even if it does not hear of its successor."""
    wait_until(lambda: not list(share.rglob("ticket-*")), SECONDS_MAX, successor.tail)
    successor.stop()
    before = len(lines(old, LogEvent.CLAIM_FAILED))
    pair.restart(old)
    wait_until(lambda: lines(old, LogEvent.CLAIM_FAILED)[before:], SECONDS_MAX, old.tail)
    assert pair.leader() is None


@nightly
def test_stale_node_names_its_loss_and_is_restored_as_advised(pair: Pair, share: Path) -> None:
    winner, stale = winner_and_stale(pair)
    winner.kill()
    command("backup", "verify", "--all", str(share))
    assert KEYS[-1].decode() in command("history", "--from", str(share), "--prefix", "key-")

    pair.restart(stale)
    advice = advice_of(stale, "--replace")
    assert says(advice, wording("recover.surplus", since="from …"))
    stale.stop()
    assert says(error_of(*RECOVER, *data_of(stale)), wording("recover.behind"))
    assert says(paste_all(*commands_in(advice)), AFTER_A_PAIR)

    pair.restart(stale)
    pair.wait_writable(stale)
    assert keys_at(stale) == KEYS
    check_locked_out(pair, share, stale, winner)


@nightly
def test_recovery_of_the_stale_node_points_to_the_newer_data(pair: Pair) -> None:
    winner, stale = winner_and_stale(pair)
    winner.kill()
    output = command(*RECOVER, "--accept-data-loss", *data_of(stale))
    assert says(output, wording("recover.newer_data"))

    pair.restart(stale)
    pair.wait_writable(stale)
    pair.restart(winner)
    assert len([step for step in steps_in(wait_advice(winner)) if step.loses]) == 2
    serve_anyway(winner)
    keep = wording("diagnosis.keep_winners_data")
    wait_on_nodes(lambda: says(status_of(winner)["causes"][0]["advice"], keep), winner.tail)


@nightly
def test_recovery_of_a_voter_needs_consent_even_without_evidence(
    pair: Pair, share: Path, tmp_path: Path
) -> None:
    winner, stale = pair.leader_and_follower()
    stale.stop()
    refusal = error_of(*RECOVER, *data_of(stale))
    assert says(refusal, wording("recover.start_instead"))
    pair.wait_writable(winner)
    winner.kill()
    share.rename(share.with_name("away"))

    assert says(command("export", str(tmp_path / "snapshot"), *data_of(stale)), MAY_BE_AHEAD)
    importing = "import", str(store_of(stale)), "--data-dir", str(tmp_path / "imported")
    assert says(error_of(*importing), MAY_BE_AHEAD)
    done = run(*importing, "--accept-missing-writes")
    assert says(done.stdout + done.stderr, MAY_BE_AHEAD)
    assert says(done.stdout, AFTER_A_PAIR)
    refusal = error_of(*RECOVER, *data_of(stale))
    assert says(refusal, MAY_BE_AHEAD)
    assert says(refusal, wording("recover.may_win"))
    assert says(paste_all(*commands_in(refusal)), AFTER_A_PAIR)

    pair.restart(stale)
    pair.wait_writable(stale)
    share.with_name("away").rename(share)
    check_locked_out(pair, share, stale, winner)


@nightly
def test_move_to_postgresql_waits_until_the_tie_breaker_is_off(pair: Pair, tmp_path: Path) -> None:
    move = "move", f"--to=postgresql:///none?host={tmp_path}", *data_of(pair.members[0])
    paste_all(*commands_in(error_of(*move)))
    wait_until(lambda: "tie-breaker" not in error_of(*move), SECONDS_MAX)


def test_only_turning_it_on_closes_the_way_back(form_pair: FormPair) -> None:
    previous = made_up_program(AUTOMATIC_VERSION)
    pair = form_pair()
    new, old = pair.members
    wait_until(lambda: status_of(old)["cluster_version"] == AUTOMATIC_VERSION, SECONDS_MAX)
    assert "Cluster version" not in run("status", *data_of(old), code=None).stdout

    def restart_as(program: tuple[str, ...]) -> None:
        old.stop()
        old.program = program
        pair.restart(old)

    restart_as(previous)
    pair.wait_writable(old)
    unsupported = wording("membership.tie_breaker_unsupported", name=old.name)
    turn_on = "roles", "--tie-breaker", "backups", *data_of(new)
    wait_until(lambda: says(error_of(*turn_on), unsupported), SECONDS_MAX)
    assert status_of(new)["cluster_version"] == AUTOMATIC_VERSION

    restart_as(())
    pair.wait_writable(old)
    pair.turn_on()
    restart_as(previous)
    assert old.wait_exit(SECONDS_MAX) == 1
    assert says(old.tail(), wording("store.format_too_new", version=10, known=9))
