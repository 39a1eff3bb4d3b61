"""Compares this member's store with the others', and scrubs it for damage.

A member replaces a store that is damaged or differs (`cluster.integrity.replacement`). A front end
discards its cache and builds a new one (`node.front_ends.cache`). Event loop; damage may be found
on any thread.
"""

from collections.abc import Callable

from kvshim.base.component import first_of
from kvshim.cluster.integrity.corruption_handler import CorruptionHandler
from kvshim.cluster.integrity.scrubber import Scrubber
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import COMPARE
from kvshim.cluster.membership.peers import Peers
from kvshim.store.mvcc.scrub import Damage, Scrub


class Integrity:
    """Compares and scrubs the store. `report` is called with the damage that a scrub finds."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        corruption_handler: CorruptionHandler,
        report: Callable[[list[Damage]], None],
    ) -> None:
        """Also registers the handlers of this member's calls."""
        store, reader = context.store, context.reader
        self.corruption_handler = corruption_handler
        self._context = context
        self._report = report
        self.divergence = corruption_handler.divergence
        self.first_check = corruption_handler.survey.first_check

        async def step(scrub: Scrub) -> list[Damage]:
            backend = store.backend
            damages = await reader.on_thread(scrub.step)
            return damages if backend is store.backend else []  # a step can outlast a repair

        self.scrubber = Scrubber(
            store,
            step,
            self._on_damage,
            interval_seconds=context.config.scrub_interval_s,
        )
        peers.calls.answer(COMPARE, self.divergence.handle_compare)

    async def run(self) -> None:
        """Compare and scrub until cancelled."""
        await first_of(
            self.scrubber.run(),
            self.divergence.run(),
            self.corruption_handler.survey.own_check.run(),
            *self.corruption_handler.jobs(),
        )

    async def stop(self) -> None:
        """Cancel a replacement in progress; the store is then either the old one or the new one."""
        self.first_check.cancel()
        await self.corruption_handler.stop()

    async def _on_damage(self, damages: list[Damage]) -> None:
        self._report(damages)
        store_file = self._context.store.backend.path
        self._context.damaged_key.record(store_file, (damage.row for damage in damages))
        await self.corruption_handler.on_scrub_damage(
            f"the scrub found damage at {damages[0].location}"
        )
