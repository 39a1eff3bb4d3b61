"""Watch progress, on request and periodic: no older event follows it."""

import time

import pytest

INTERVAL_SECONDS = 0.6


@pytest.fixture(scope="module")
def etcd(launch):
    """A server with a short progress interval."""
    return launch(f"--watch-progress-notify-interval={int(INTERVAL_SECONDS * 1000)}ms")


def is_progress(response):
    return not (response.events or response.created or response.canceled)


# --- asked for


def test_manual_progress_has_present_revision_for_the_stream(etcd, stream, prefix):
    stream.create(prefix)
    stream.create(prefix + b"other")
    current = etcd.put(b"elsewhere/" + prefix).header.revision
    stream.send_progress_request()
    response = stream.next()
    assert is_progress(response)
    assert (response.watch_id, response.header.revision) == (-1, current)


def test_manual_progress_comes_after_the_events_it_covers(etcd, stream, prefix):
    stream.create(prefix)
    for _ in range(20):
        etcd.put(prefix)
        stream.send_progress_request()
    seen = progress = 0
    while not progress or progress < seen:
        response = stream.next()
        if response.events:
            assert response.events[0].kv.mod_revision > progress
            seen = response.events[-1].kv.mod_revision
        else:
            progress = response.header.revision
    assert seen <= progress


def test_second_progress_request_is_answered(etcd, stream, prefix):
    stream.create(prefix)
    for _ in range(2):
        stream.send_progress_request()
        assert stream.next().watch_id == -1


def test_manual_progress_never_overtakes_the_catch_up(etcd, stream, prefix):
    start = etcd.put(prefix).header.revision
    stream.send_create(prefix, start_revision=start)
    stream.send_progress_request()
    assert stream.next().created
    assert stream.next().events[0].kv.mod_revision == start


def test_manual_progress_is_answered_after_catch_up(etcd, stream, prefix):
    start = etcd.put(prefix).header.revision
    stream.create(prefix, start_revision=start)
    stream.events(1)
    deadline = time.monotonic() + 10
    while time.monotonic() < deadline:
        stream.send_progress_request()
        try:
            response = stream.next(0.2)
        except AssertionError:
            continue
        assert (response.watch_id, response.header.revision) == (-1, start)
        return
    pytest.fail("no progress within 10 s of a synced stream")


def test_manual_progress_is_dropped_while_a_watch_starts_in_the_future(etcd, stream, prefix):
    current = etcd.revision()
    stream.create(prefix, start_revision=current + 2)
    stream.create(prefix + b"marker")
    stream.send_progress_request()
    # The stream handles requests in order, so this answer shows that the previous request was
    # handled.
    stream.create(prefix + b"later")
    etcd.put(prefix + b"marker")
    assert stream.next().events
    stream.send_progress_request()
    stream.create(prefix + b"later still")
    etcd.put(prefix + b"marker")
    assert stream.next().events
    # The start revision is reached, so requests are answered from here on.
    stream.send_progress_request()
    assert stream.next().header.revision == current + 2


def test_manual_progress_without_watch_is_ignored(etcd, stream, prefix):
    stream.send_progress_request()
    stream.create(prefix)
    etcd.put(prefix)
    assert stream.next().events


def test_manual_progress_after_last_cancel_is_ignored(etcd, stream, prefix):
    stream.send_cancel(stream.create(prefix).watch_id)
    assert stream.next().canceled
    stream.send_progress_request()
    stream.create(prefix)
    etcd.put(prefix)
    assert stream.next().events


# --- periodic


def test_periodic_progress_has_the_watch_id(etcd, stream, prefix):
    current = etcd.put(b"elsewhere/" + prefix).header.revision
    watch_id = stream.create(prefix, progress_notify=True).watch_id
    for _ in range(2):
        response = stream.next()
        assert is_progress(response)
        assert (response.watch_id, response.header.revision) == (watch_id, current)


def test_periodic_progress_is_sent_on_request_only(etcd, stream, prefix):
    asking = stream.create(prefix, progress_notify=True).watch_id
    stream.create(prefix)
    assert [stream.next().watch_id for _ in range(2)] == [asking, asking]


def test_periodic_progress_skips_intervals_with_events(etcd, prefix):
    began = time.monotonic()  # before the stream's timer starts, so delays only add time
    with etcd.watch_stream() as stream:
        stream.create(prefix, progress_notify=True)
        assert is_progress(stream.next())
        etcd.put(prefix)
        ticks = 1
        while is_progress(response := stream.next()):
            ticks += 1
        assert response.events
        assert is_progress(stream.next())
        assert time.monotonic() - began > (ticks + 1.5) * INTERVAL_SECONDS


def test_periodic_progress_skips_watch_with_future_start(etcd, stream, prefix):
    present = stream.create(prefix, progress_notify=True).watch_id
    stream.create(prefix, progress_notify=True, start_revision=etcd.revision() + 1000)
    assert [stream.next().watch_id for _ in range(2)] == [present, present]
