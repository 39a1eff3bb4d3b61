"""Frees what an expected error holds.

A traceback keeps its frames alive, and their variables. If one of these leads back to the error, as
a future or a stream reader that has stored it does, the whole connection with its buffers waits for
the garbage collector, which a node runs rarely. Code that ends a connection or a call by an error
therefore drops the error's traceback. `tests/system/leaks` finds the places that do not.
"""


def drop_tracebacks(error: BaseException) -> None:
    """Remove the traceback of `error`, and those of the errors that led to it."""
    waiting: list[BaseException | None] = [error]
    seen: set[int] = set()
    while waiting:
        each = waiting.pop()
        if each is not None and id(each) not in seen:
            seen.add(id(each))
            each.__traceback__ = None
            waiting += (each.__cause__, each.__context__)
