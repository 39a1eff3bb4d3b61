"""A node of a real pair returns on a disk image from before the tie-breaker."""

import shlex

from kvshim.logs import LogEvent
from tests.support.terminal import commands_in
from tests.support.waiting import wait_until
from tests.system.cluster.damage import KEYS, keys_at, put_all
from tests.system.pair.conftest import FormPair
from tests.system.pair.life import advice_of, check_takes_over, image_of, roll_back
from tests.system.pair.pair import SECONDS_MAX, JoinedPair, status_of


def test_old_image_concedes_to_the_winner_and_is_replaced(form_pair: FormPair) -> None:
    pair = form_pair(kind=JoinedPair)
    first, winner = pair.members
    image = image_of(first)
    pair.turn_on()
    assert (winner.data_dir / "pki" / "ca.key").exists()
    first.kill()
    pair.wait_writable(winner)
    put_all(winner)

    roll_back(first, image, "*.db*")
    roll_back(first, image, "member.json")
    pair.restart(first)
    wait_until(lambda: LogEvent.COMMITTED_LOST in first.log.read_text(), SECONDS_MAX, first.tail)
    pair.wait_writable(winner)

    assert keys_at(winner) == KEYS
    replace = commands_in(advice_of(first, f"--replace {first.name}"))[0]
    assert first.page("/readyz")[0] == 503
    assert not status_of(winner)["healthy"]
    first.stop()
    pair.join(first, winner, *shlex.split(replace)[2:])
    check_takes_over(pair, first)
