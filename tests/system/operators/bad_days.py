"""What happens to machines that nobody looks after. Called from the test's thread.

Each function harms a healthy fleet, starts the machines that still exist, and returns those that it
has harmed. Every acknowledged write survives somewhere, unless it says otherwise.
"""

import shutil
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

import grpc

from kvshim.logs import LogEvent
from tests.support.waiting import wait_until
from tests.system.operators.fleet import SETTLE_SECONDS_MAX, Fleet
from tests.system.operators.service import Service

Harm = Callable[[Fleet], list[Service]]


@dataclass(frozen=True, slots=True)
class BadDay:
    name: str
    size: int
    harm: Harm
    heals: bool = True
    """False if it takes an operator."""
    lines_max: int = 1
    """What the operator types on a machine, besides dry runs. A fork takes a line to compare."""
    event: str = "repaired"
    """The message of a day that heals."""

    def __str__(self) -> str:
        return f"{self.name}-of-{self.size}"


def _stopped(damage: Callable[[Service], object], count: int = 1) -> Harm:
    """Damage the files of the last voters while they are switched off."""

    def harm(fleet: Fleet) -> list[Service]:
        nodes = _voters(fleet)[-count:]
        for node in nodes:
            node.stop()
        for node in nodes:
            damage(node)
            node.launch()
        return nodes

    return harm


def _voters(fleet: Fleet) -> list[Service]:
    return fleet.nodes[: 3 if len(fleet.nodes) >= 3 else 1]


def _zeroed(pattern: str) -> Callable[[Service], None]:
    def damage(node: Service) -> None:
        (path,) = node.data_dir.glob(pattern)
        with path.open("r+b") as file:
            file.write(bytes(512))

    return damage


def _bad_page(fleet: Fleet) -> list[Service]:
    """A page in the middle of the store is erased, and a client tries to read it."""
    fleet.write(200)
    fleet.require_everything(_voters(fleet)[-1])
    value = sorted(fleet.ledger.acknowledged)[120].upper()

    def damage(node: Service) -> None:
        (path,) = node.data_dir.glob("kv-*.db")
        content = bytearray(path.read_bytes())
        size = int.from_bytes(content[16:18])
        start = content.rindex(value) // size * size
        content[start : start + size] = bytes(size)
        path.write_bytes(content)

    (node,) = _stopped(damage)(fleet)
    wait_until(node.status, SETTLE_SECONDS_MAX, node.tail)
    with suppress(grpc.RpcError):
        fleet.listing(node, serializable=True)
    return [node]


def _changed_value(fleet: Fleet) -> list[Service]:
    """A value changes on the disk. Nobody reads it but the scrub."""
    value = min(fleet.ledger.acknowledged).upper()

    def damage(node: Service) -> None:
        (path,) = node.data_dir.glob("kv-*.db")
        path.write_bytes(path.read_bytes().replace(value, bytes(len(value))))
        node.set_flags("--scrub-interval=1s")

    (node,) = _stopped(damage)(fleet)
    wait_until(lambda: LogEvent.RESYNC_STARTED in node.output(), SETTLE_SECONDS_MAX, node.tail)
    return [node]


def _take_image(fleet: Fleet, node: Service) -> None:
    fleet.require_everything(node)
    node.stop()
    shutil.copytree(node.data_dir, node.directory / "image")
    node.launch()
    fleet.wait_healthy(fleet.nodes)
    fleet.write()
    fleet.require_everything(node)


def _put_image_back(node: Service) -> None:
    node.empty()
    shutil.copytree(node.directory / "image", node.data_dir)


def _old_image(fleet: Fleet) -> list[Service]:
    _take_image(fleet, _voters(fleet)[-1])
    fleet.wait_backed_up()
    return _stopped(_put_image_back)(fleet)


def _old_images_of_all(fleet: Fleet) -> list[Service]:
    """The newest image boots last. The history to keep is the one that the others have begun."""
    *majority, last = fleet.nodes
    for node in fleet.nodes:
        if node is not last:
            kept = set(fleet.ledger.acknowledged)
        _take_image(fleet, node)
    for node in fleet.nodes:
        node.kill()
        _put_image_back(node)
        node.unit = [flag for flag in node.unit if not flag.startswith("--backup")]
    fleet.ledger.keep_only(kept)
    for node in majority:
        node.launch()
    fleet.write(60)
    last.launch()
    return [last]


def _voters_burn(fleet: Fleet) -> list[Service]:
    """Only the last machine is left."""
    fleet.require_everything(fleet.nodes[-1])
    return _keep_last(fleet)


def _survivor_is_behind(fleet: Fleet) -> list[Service]:
    """The last machine is off while the others write, back up and burn."""
    (last := fleet.nodes[-1]).stop()
    fleet.write()
    fleet.wait_backed_up()
    _keep_last(fleet)
    last.launch()
    return [last]


def _keep_last(fleet: Fleet) -> list[Service]:
    for node in fleet.nodes[:-1]:
        node.kill()
    del fleet.nodes[:-1]
    return fleet.nodes[:]


def _reimaged(fleet: Fleet) -> list[Service]:
    """A machine that was part of a larger cluster stays off until it is told how to join."""
    node = _voters(fleet)[-1]
    node.kill()
    node.empty()
    if len(fleet.nodes) == 1:
        node.launch()
    return [node]


def _crash_loop(fleet: Fleet) -> list[Service]:
    """A voter crashes every few seconds, until it has lost its vote."""
    node = _voters(fleet)[-1]

    def is_replaced() -> bool:
        node.kill()
        node.launch()
        time.sleep(5)
        roles = {m["name"]: m["role"] for m in fleet.status(fleet.nodes[0])["members"]}
        return roles[node.name] != "voter"

    wait_until(is_replaced, SETTLE_SECONDS_MAX, fleet.describe)
    return [node]


def _days(name: str, harm: Harm, *sizes: int, heals: bool = True) -> list[BadDay]:
    return [BadDay(name, size, harm, heals) for size in sizes]


BAD_DAYS = {
    str(day): day
    for day in (
        *_days("bad-page", _bad_page, 1, 2, 3, 5),
        *_days("changed-value", _changed_value, 1, 3),
        *_days("bad-header", _stopped(_zeroed("kv-*.db")), 1, 2, 3),
        *_days("lost-store", _stopped(lambda node: node.lose("kv")), 1, 2, 3),
        *_days("two-lost-stores", _stopped(lambda node: node.lose("kv"), 2), 3, 5),
        *_days("bad-note", _stopped(_zeroed("member.json")), 1, 3),
        *_days("bad-certificate", _stopped(_zeroed("pki/node.pem")), 3),
        *_days("old-image", _old_image, 3, 5),
        BadDay("crash-loop", 5, _crash_loop, event="problem"),
        *_days("old-image", _old_image, 1, heals=False),
        BadDay("old-images-of-all", 3, _old_images_of_all, heals=False, lines_max=2),
        *_days("lost-log", _stopped(lambda node: node.lose("raft.db")), 1, 3, heals=False),
        *_days("reimaged", _reimaged, 1, 3, 5, heals=False),
        *_days("voters-burn", _voters_burn, 2, 3, heals=False),
        *_days("survivor-is-behind", _survivor_is_behind, 3, heals=False),
    )
}
