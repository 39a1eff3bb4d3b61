"""States of a pair's disks and backups. Test's thread."""

import asyncio
import re
import shutil
from pathlib import Path

from kvshim.backup.destination.opening import open_to_read
from kvshim.backup.layout.histories import read_histories
from kvshim.base.errors import KvshimError
from tests.support.terminal import commands_in
from tests.support.waiting import wait_until
from tests.system.cluster.damage import KEYS, keys_at, put_all
from tests.system.cluster.member import Member
from tests.system.pair.pair import SECONDS_MAX, Pair, status_of


def winner_and_stale(pair: Pair) -> tuple[Member, Member]:
    """The follower, which sent the backups, is killed. Only the winner and they have `KEYS`."""
    winner, stale = pair.leader_and_follower()
    wait_backed_up(pair, winner)
    stale.kill()
    pair.wait_writable(winner)
    put_all(winner)
    wait_backed_up(pair, winner)
    return winner, stale


def wait_backed_up(pair: Pair, member: Member) -> None:
    index = status_of(member)["commit_index"]

    async def has_it() -> bool:
        found = await read_histories(await open_to_read(str(pair.destination)))
        return any(h.restorable_timelines and h.latest.end.entry.index >= index for h in found)

    wait_until(lambda: asyncio.run(has_it()), SECONDS_MAX, member.tail, every=0.3)


def advice_of(member: Member, flag: str) -> str:
    """Wait until `kvshim status` advises a command with this flag."""

    def look() -> str:
        given = (cause["advice"] for cause in status_of(member)["causes"])
        return next((each for each in given if flag in "".join(commands_in(each))), "")

    return wait_until(
        look, SECONDS_MAX, lambda: str(status_of(member)), ignoring=KvshimError, every=0.5
    )


def image_of(member: Member) -> Path:
    """A copy of the log, the store and member.json, as a crash would leave them."""
    image = member.data_dir.with_name(f"{member.name}-image")
    image.mkdir()
    member.pause()
    for file in member.data_dir.iterdir():
        if re.fullmatch(r"(kv-\d+|raft)\.db(-wal|-entries)?|member\.json", file.name):
            shutil.copy(file, image)
    member.resume()
    return image


def roll_back(member: Member, image: Path, files: str = "*") -> None:
    for file in filter(Path.is_file, member.data_dir.glob(files)):
        file.unlink()
    for file in filter(Path.is_file, image.glob(files)):
        shutil.copy(file, member.data_dir)


def check_takes_over(pair: Pair, member: Member) -> None:
    """The pair becomes ready, and this member then serves `KEYS` alone."""
    pair.wait_writable(member)
    pair.wait_tolerates(1)
    pair.other(member).kill()
    pair.wait_writable(member)
    assert keys_at(member) == KEYS
