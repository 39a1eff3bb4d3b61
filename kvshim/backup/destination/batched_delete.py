"""Deletes many files from a destination that may refuse to delete some or all of them."""

from collections.abc import Awaitable, Callable, Iterable
from itertools import islice

from kvshim.backup.destination.destinations import DeleteRefused


async def delete_in_batches(
    names: Iterable[str], batch_size: int, delete: Callable[[list[str]], Awaitable[None]]
) -> None:
    """Call `delete` for each batch. Raises the first `DeleteRefused` at the end.

    After a refusal, single names are tried at doubling distances until one is deleted. So a million
    protected files cost 20 calls, and the files after them are still deleted.
    """
    left = iter(names)
    refusal: DeleteRefused | None = None
    start, end = 0, batch_size
    distance = 1
    while batch := list(islice(left, start, end)):
        try:
            await delete(batch)
        except DeleteRefused as error:
            refusal = refusal or error
            start, end, distance = distance - 1, distance, distance * 2
        else:
            start, end, distance = 0, batch_size, 1
    if refusal is not None:
        raise refusal
