"""The simulated network: loses, delays, repeats and reorders messages; links are cut one way."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from raft.core.messages import Envelope, Message
from tests.raft.core import render
from tests.system.sim.durability import Sender, check_message
from tests.system.sim.world import World


@dataclass(slots=True)
class Weather:
    """The network's quality; delays are in microseconds."""

    loss: float = 0.0
    repeat: float = 0.0
    delay_us: tuple[float, float] = (200, 2_000)
    slow: float = 0.0
    slow_us: tuple[float, float] = (50_000, 400_000)


@dataclass(slots=True)
class Network:
    """The network; `cut` holds the broken links as (sender, receiver)."""

    world: World
    weather: Weather
    deliver: Callable[[Message, object], None]
    senders: Mapping[int, Sender]
    cut: set[tuple[int, int]] = field(default_factory=set)

    def send(self, message: Message, data: object = None) -> bool:
        """Send a message; False when it is lost, which only a snapshot's sender learns."""
        check_message(message, self.senders[message.sender])
        return self.transmit(message, data)

    def transmit(self, message: Message, data: object = None) -> bool:
        """Like `send`, for a message that has left its sender earlier."""
        world, weather = self.world, self.weather
        if (message.sender, message.to) in self.cut or world.chance(weather.loss):
            if world.traced:
                world.say("lost", render.message(message))
            return False
        copies = 2 if world.chance(weather.repeat) else 1
        for _ in range(copies):
            low, high = weather.slow_us if world.chance(weather.slow) else weather.delay_us
            world.after(world.between(low, high), lambda: self._arrive(message, data))
        return True

    def carry(self, sender: int, to: int, arrive: Callable[[], None]) -> None:
        """Deliver or lose something other than a Raft message, such as a call or its answer."""
        world, weather = self.world, self.weather
        if (sender, to) in self.cut or world.chance(weather.loss):
            return
        low, high = weather.slow_us if world.chance(weather.slow) else weather.delay_us
        world.after(world.between(low, high), arrive)

    def isolate(self, member: int, others: list[int]) -> None:
        """Cut all links of a member."""
        self.cut |= {(member, other) for other in others} | {(other, member) for other in others}

    def _arrive(self, message: Message, data: object) -> None:
        assert isinstance(message, Envelope)
        if (message.sender, message.to) not in self.cut:
            self.deliver(message, data)
