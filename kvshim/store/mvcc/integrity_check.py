"""Runs the whole check (`mvcc.scrub`) at once, on a store that only the calling thread uses."""

from collections.abc import Callable, Sequence

from kvshim.base.errors import CorruptStore
from kvshim.store.backend.session import carry_on
from kvshim.store.mvcc.hashing import HashRun
from kvshim.store.mvcc.scrub import Scrub, first_damage
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.view import ReadView


def find_damage(
    store: Store,
    on_progress: Callable[[int], None] = lambda _: None,
    hashes: Sequence[HashRun] = (),
) -> str:
    """The first problem found, or "". Calls `on_progress` with the number of versions checked.

    It may finish `hashes` on its way; the caller still calls their `finish`.
    """
    scrub = Scrub(store, on_progress, hashes)
    while not scrub.finished:
        if damage := scrub.step():
            return f"{damage[0].location}: {damage[0].reason}"
    return ""


def refuse_damage(copy: ReadView, on_step: Callable[[], None] = carry_on) -> None:
    """Raise `CorruptStore` if a copy of a store fails the check."""
    if (damage := first_damage(copy, on_step)) is not None:
        raise CorruptStore(f"the copied store is damaged: {damage.reason}")
