"""A future that may also be used where a coroutine is required, as by `asyncio.create_task`."""

import asyncio
from typing import NoReturn


class CoroutineFuture[T](asyncio.Future[T]):
    """For a method that was released both as a coroutine function and as returning a future."""

    __slots__ = ()

    def send(self, _value: None) -> object:
        """Yield this future to the task while it is pending; then end with its outcome."""
        return next(self.__await__())

    def throw(self, error: BaseException, *_: object) -> NoReturn:
        self.cancel()
        raise error

    def close(self) -> None:
        self.cancel()
