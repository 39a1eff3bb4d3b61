"""Calls into the event loop from other threads."""

import asyncio
import threading

from raft.loop_caller import LoopCaller


def test_call_while_the_loop_closes_is_dropped(monkeypatch) -> None:
    loop = asyncio.new_event_loop()

    async def make() -> LoopCaller:
        return LoopCaller()

    caller = loop.run_until_complete(make())
    loop.close()
    monkeypatch.setattr(loop, "is_closed", lambda: False)  # as just before it closes
    failures, called = list[object](), list[int]()
    monkeypatch.setattr(threading, "excepthook", failures.append)

    thread = threading.Thread(target=caller.call, args=(called.append, 1))
    thread.start()
    thread.join()

    assert not failures
    assert not called
