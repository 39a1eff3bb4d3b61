"""The servers and front ends of one history, with its model."""

import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from tests.system.database_histories.databases import Databases
from tests.system.database_histories.front_ends import FrontEnd
from tests.system.database_histories.model import (
    FIRST_LOG,
    NAMES,
    Call,
    Expect,
    Knowledge,
    Model,
    Route,
)

EXISTING = "--initial-cluster-state=existing"


@dataclass(slots=True)
class Effects:
    """What the present step allows and forbids. The step sets it, and the checks read it."""

    refusing: frozenset[str] = frozenset()
    """The front ends that had to refuse before the step."""
    astray: frozenset[str] = frozenset()
    """Those that were astray before the step."""
    acted_at: float = 0.0
    """When the step's action ended."""
    lossy: bool = False
    """Writes that were acknowledged during the action may be lost."""
    split: bool = False
    """An old primary confirms commits until the front ends notice the promotion."""
    harmless: bool = False
    """No revision may be raised, and no cache set aside."""
    unnoticeable: bool = False
    """Writes were lost, and a front end serves that cannot know it."""
    wiped_at: dict[str, float] = field(default_factory=dict)
    """Earlier calls say nothing about what the front end of that name knows."""


@dataclass(slots=True)
class Revisions:
    """What clients were told since the last loss that nobody could notice."""

    contents: dict[int, Call] = field(default_factory=dict)
    highest: Call | None = None


class Site:
    def __init__(
        self, route: Route, directory: Path, program: Sequence[str], stack: ExitStack
    ) -> None:
        self.databases = Databases(route, stack)
        self.model = Model(route, self.databases.timeline())
        url = self.databases.route.url
        self.front_ends = {name: FrontEnd(name, directory / name, url, program) for name in NAMES}
        for front_end in self.front_ends.values():
            stack.callback(front_end.close)
        self.effects = Effects()
        self.revisions = Revisions()
        self.acknowledged: dict[bytes, Call] = {}
        self.ended_when_healthy = 0
        """The number of front-end processes that had ended when no commit could hang."""

    @property
    def wanted(self) -> list[FrontEnd]:
        return [self.front_ends[name] for name in self.model.wanted]

    def start(self, name: str) -> None:
        """Start a front end on its directory as it is. Does not wait."""
        model, front_end = self.model, self.front_ends[name]
        known = model.front_ends[name]
        if model.looks_new and known.log is None and EXISTING not in front_end.node.flags:
            model.log = model.logs_begun = model.logs_begun + 1
        known.wanted = True
        front_end.may_exit = model.expect(name) is not Expect.SERVES
        front_end.spawn()

    def stop(self, name: str) -> None:
        node = self.front_ends[name].node
        node.terminate(30)
        self.model.front_ends[name].wanted = False

    def kill(self, name: str) -> None:
        self.front_ends[name].node.kill()
        self.model.front_ends[name].wanted = False

    def wipe(self, name: str, *flags: str) -> None:
        """Kill a front end and empty its directory, as when its pod is replaced."""
        front_end = self.front_ends[name]
        front_end.wipe()
        self.effects.wiped_at[name] = time.monotonic()
        front_end.node.flags = flags
        self.model.front_ends[name] = Knowledge()

    def lose_writes(self, kept: frozenset[bytes]) -> None:
        self.model.promised = set(kept)
        self.effects.lossy = True

    def note_primary(self) -> None:
        """Another server, or another state of it, is the primary and holds the cluster's log."""
        self.model.timeline = self.databases.timeline()
        self.model.log = FIRST_LOG
