"""The event loop keeps asyncio's promises. Each test also runs on asyncio's own loop."""

import asyncio
import contextvars
import errno
import os
import random
import resource
import signal
import socket
import sys
import threading
import time
import weakref
from contextlib import ExitStack

import pytest

from raft.aio import scheduler, timers
from raft.aio.loop import EventLoop, new_event_loop
from tests.support.waiting import async_wait_until

pytestmark = pytest.mark.ci


@pytest.fixture(params=[new_event_loop, asyncio.new_event_loop], ids=["ours", "asyncio"])
def loop(request):
    loop = request.param()
    yield loop
    loop.close()


def run(loop, work):
    return loop.run_until_complete(asyncio.wait_for(work, 30))


@pytest.mark.skipif(sys.platform != "linux", reason="needs epoll")
def test_this_python_gets_our_loop():
    loop = new_event_loop()
    assert isinstance(loop, EventLoop)
    loop.close()


def test_callbacks_run_before_sockets_and_sockets_before_timers(loop):
    order = []
    near, far = socket.socketpair()
    with near, far:
        far.send(b"x")
        loop.call_later(0, order.append, "timer")
        loop.add_reader(near, lambda: order.append(near.recv(1)))
        loop.call_soon(order.append, "first")
        loop.call_soon(order.append, "cancelled").cancel()
        loop.call_soon(order.append, "second")
        loop.stop()
        loop.run_forever()
    assert order == ["first", "second", b"x", "timer"]


def test_timers_run_in_order_and_never_early(loop, seed: int):
    rng, ran, began = random.Random(seed), [], loop.time()
    handles = {}
    for _ in range(10 * timers.CANCELLED_MAX):
        at = began + rng.random() / 20
        handles[at] = loop.call_at(at, lambda at=at: ran.append((at, loop.time())))
    for at in rng.sample(sorted(handles), len(handles) * 3 // 4):
        assert handles[at].when() == at
        handles.pop(at).cancel()
    run(loop, asyncio.sleep(0.06))
    assert [at for at, _ in ran] == sorted(handles)
    assert all(now >= at - 1e-6 for at, now in ran)


def test_a_cancelled_timer_releases_its_arguments(loop):
    argument = asyncio.Event()
    held = weakref.ref(argument)
    timer = loop.call_later(3600, print, argument)
    del argument
    timer.cancel()
    assert held() is None
    assert timer.cancelled()


def test_cancelled_timers_do_not_pile_up_behind_an_earlier_one():
    heap = timers.Timers()
    heap.add(timers.Handle(print, (), None), 1.0)
    for _ in range(10_000):
        heap.add(handle := timers.Handle(print, (), None), 2.0)
        handle.cancel()
    assert len(heap._heap) <= timers.CANCELLED_MAX + 1


def test_a_task_that_never_sleeps_starves_neither_sockets_nor_timers(loop):
    async def busy():
        near, far = socket.socketpair()
        with near, far:
            readable = asyncio.Event()
            loop.add_reader(near, readable.set)
            loop.call_later(0.01, far.send, b"x")
            deadline = time.monotonic() + 30
            while not readable.is_set():
                assert time.monotonic() < deadline
                await asyncio.sleep(0)
            loop.remove_reader(near)

    run(loop, busy())


@pytest.mark.skipif(sys.platform != "linux", reason="needs epoll")
def test_a_short_chain_of_callbacks_needs_one_poll(monkeypatch):
    monkeypatch.setattr(scheduler, "POLL_AFTER_SECONDS", 3600)
    one, ran = scheduler.Scheduler(print, None), []
    one.call_soon(one.call_soon, one.call_soon, ran.append, "third")
    one.run_once()
    one.close()
    assert ran == ["third"]


def test_no_wakeup_from_another_thread_is_lost(loop):
    def ping_pong():
        for _ in range(2000):
            done = threading.Event()
            loop.call_soon_threadsafe(done.set)
            assert done.wait(20)

    async def three():
        await asyncio.gather(*(asyncio.to_thread(ping_pong) for _ in range(3)))

    run(loop, three())


def test_an_error_in_a_callback_is_reported_and_the_next_one_runs(loop):
    reported, ran = [], []
    loop.set_exception_handler(lambda _, context: reported.append(context["exception"]))
    loop.call_soon(int, "not a number")
    loop.call_soon(ran.append, True)
    run(loop, asyncio.sleep(0))
    assert ([type(error) for error in reported], ran) == ([ValueError], [True])


def test_each_task_has_its_own_context(loop):
    variable = contextvars.ContextVar("variable")

    async def keep(value):
        variable.set(value)
        await asyncio.sleep(0.001)
        return variable.get()

    async def both():
        return await asyncio.gather(keep(1), keep(2))

    assert run(loop, both()) == [1, 2]


def test_signals_and_child_processes_work(loop):
    async def work():
        caught = asyncio.Event()
        loop.add_signal_handler(signal.SIGUSR1, caught.set)
        os.kill(os.getpid(), signal.SIGUSR1)
        await caught.wait()
        pipe = asyncio.subprocess.PIPE
        child = await asyncio.create_subprocess_exec("cat", stdin=pipe, stdout=pipe)
        data = bytes(1 << 20)
        assert (await child.communicate(data))[0] == data
        assert child.returncode == 0

    run(loop, work())


def test_the_number_of_a_socket_that_was_closed_while_watched_can_be_used_again(loop):
    async def work():
        old, far = socket.socketpair()
        number = old.fileno()
        loop.add_reader(old, pytest.fail, "the reader of the closed socket ran")
        old.close()
        far.close()
        loop.remove_reader(old)
        near, far = socket.socketpair()
        with near, far:
            assert near.fileno() == number
            readable = asyncio.Event()
            loop.add_reader(near, readable.set)
            far.send(b"x")
            await readable.wait()
            loop.remove_reader(near)

    run(loop, work())


def test_a_closed_loop_refuses_callbacks_and_keeps_no_descriptor():
    before = set(os.listdir("/dev/fd"))
    loop = new_event_loop()
    loop.close()
    loop.close()
    assert set(os.listdir("/dev/fd")) <= before
    with pytest.raises(RuntimeError, match="closed"):
        loop.call_soon_threadsafe(print)


def test_untested_python_gets_asyncios_loop(monkeypatch):
    monkeypatch.setattr("raft.aio.loop.TESTED_PYTHON", False)
    loop = new_event_loop()
    loop.close()
    assert type(loop) is asyncio.SelectorEventLoop


@pytest.mark.skipif(sys.platform != "linux", reason="needs epoll")
@pytest.mark.parametrize("method", ["add_reader", "add_writer"])
def test_callback_of_a_socket_runs_in_the_context_that_asyncio_passes(method):
    variable, context = contextvars.ContextVar("variable"), contextvars.Context()
    one = scheduler.Scheduler(print, None)
    near, far = socket.socketpair()
    with near, far:
        far.send(b"x")
        getattr(one, method)(near, variable.set, "ran", context=context)
        one.run_once()
    one.close()
    assert context[variable] == "ran"


def test_no_timer_overtakes_a_readable_socket_in_a_burst(loop):
    order, count = [], scheduler.EVENTS_MAX + 50
    with ExitStack() as sockets:
        for _ in range(count):
            near, far = map(sockets.enter_context, socket.socketpair())
            far.send(b"x")
            near.setblocking(False)
            loop.add_reader(near, lambda near=near: order.append(near.recv(1)))
        loop.call_later(0, order.append, "timer")
        loop.stop()
        loop.run_forever()
    assert order == [b"x"] * count + ["timer"]


@pytest.mark.long
def test_server_accepts_again_after_a_shortage_of_descriptors(loop):
    errors, accepted = [], []
    loop.set_exception_handler(lambda _, context: errors.append(context["exception"].errno))
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)

    async def work():
        server = await asyncio.start_server(
            lambda _, writer: accepted.append(writer.close()), "127.0.0.1", 0, backlog=1
        )
        with socket.create_connection(server.sockets[0].getsockname()):
            resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
            try:
                await async_wait_until(lambda: errors, 20)
            finally:
                resource.setrlimit(resource.RLIMIT_NOFILE, limits)
            await async_wait_until(lambda: accepted, 20)
        server.close()

    run(loop, work())
    assert set(errors) == {errno.EMFILE}
