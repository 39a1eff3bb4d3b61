"""A simulated backup destination, on which the production steps of a ballot run."""

from collections import Counter
from collections.abc import Callable, Coroutine, Generator
from typing import Any, NamedTuple

from kvshim.base.errors import KvshimError
from tests.system.sim.member import Member
from tests.system.sim.world import World

type Steps = Coroutine[Any, Any, Any]
type Folder = dict[str, bytes]

FAILED = "failed"
"""The reply to a request that timed out or was refused, and the result of steps that raised."""
LATE_US = 2_000_000


class Request(NamedTuple):
    """Awaiting it hands it to the caller of `resume`."""

    verb: str
    name: str
    data: bytes = b""

    def __await__(self) -> Generator[Request, Any, Any]:
        return (yield self)

    def land(self, folder: Folder, *, ignores_conditions: bool = False) -> bytes | bool | None:
        """Take effect, and return the reply."""
        if self.verb == "read":
            return folder.get(self.name)
        if self.verb == "create" and self.name in folder and not ignores_conditions:
            return False
        folder[self.name] = self.data
        return True


class SteppedFiles:
    """`BallotFiles` that suspend their caller at each request."""

    async def read(self, name: str) -> bytes | None:
        return await Request("read", name)

    async def create(self, name: str, data: bytes) -> bool:
        return await Request("create", name, data)

    async def overwrite(self, name: str, data: bytes) -> None:
        await Request("overwrite", name, data)

    async def sync(self, name: str) -> None:
        """A request that has landed is durable."""


FILES = SteppedFiles()


def resume(steps: Steps, reply: object = None) -> Any:
    """Return the next `Request`, or the result."""
    try:
        return steps.throw(KvshimError("no answer")) if reply is FAILED else steps.send(reply)
    except StopIteration as end:
        return end.value
    except KvshimError:
        return FAILED


def complete(steps: Steps, folder: Folder) -> Any:
    """Run all steps at once, without faults."""
    step = resume(steps)
    while isinstance(step, Request):
        step = resume(steps, step.land(folder))
    return step


class SimulatedDestination:
    """Each run has its own mix of faults. Requests outlive the process that sent them."""

    def __init__(self, world: World, counts: Counter[str]) -> None:
        self._world, self._counts = world, counts
        self.folders: dict[int, Folder] = {}
        faults = ("slow request", "lost request", "late request", "lost reply", "lost file")
        self.faults = {fault: world.random.choice((0, 0, 0.02, 0.1)) for fault in faults}
        self.faults["ignored condition"] = world.random.choice((0, 0, 0.5, 1))

    def run(self, member: Member, ballot: int, steps: Steps, done: Callable[[Any], None]) -> None:
        """Run steps in a member's process. `done` gets their result, unless the process dies."""
        world, life = self._world, member.life

        def on_reply(reply: object) -> None:
            if not member.up or member.life != life:
                steps.close()
            elif (pause_us := member.paused_until_us - world.now_us) > 0:
                world.after(pause_us, lambda: on_reply(reply))
            elif isinstance(step := resume(steps, reply), Request):
                world.after(self._delay_us(), lambda: arrive(step))
            else:
                done(step)

        def arrive(request: Request) -> None:
            reply = self._serve(ballot, request)
            world.say(member.id, "ballot", ballot, *request, "->", reply)
            world.after(self._delay_us(), lambda: on_reply(reply))

        on_reply(None)

    def _serve(self, ballot: int, request: Request) -> object:
        if self._has("late request"):
            self._world.after(self._world.between(0, LATE_US), lambda: self._land(ballot, request))
        elif not self._has("lost request"):
            reply = self._land(ballot, request)
            if not self._has("lost reply"):
                return reply
        return FAILED

    def _land(self, ballot: int, request: Request) -> object:
        folder = self.folders[ballot]
        if folder and self._has("lost file"):
            del folder[self._world.random.choice(sorted(folder))]
        conflicts = request.verb == "create" and request.name in folder
        return request.land(folder, ignores_conditions=conflicts and self._has("ignored condition"))

    def _delay_us(self) -> float:
        return self._world.between(100, 500_000 if self._has("slow request") else 3_000)

    def _has(self, fault: str) -> bool:
        happens = self._world.chance(self.faults.get(fault, 0))
        self._counts[fault] += happens
        return happens
