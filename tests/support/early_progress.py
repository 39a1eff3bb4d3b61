"""The scenarios of early progress, for any kind of member."""

from tests.support.grpc_client import EtcdClient, prefix_end
from tests.support.waiting import wait_until

ROUNDS = 30


def require_early_progress(reader: EtcdClient, writer: EtcdClient, key: bytes) -> None:
    """Each read of `key` brings the reader's watch of `key/` to its revision, after the events."""
    prefix = key + b"/"
    with reader.watch_stream() as stream:
        watch_id = stream.create(prefix, prefix_end(prefix), progress_notify=True).watch_id
        for _ in range(ROUNDS):
            watched = writer.put(prefix + b"a").header.revision
            writer.put(key + b"-other")
            revision = reader.range(key).header.revision
            assert stream.events(1)[0].kv.mod_revision == watched
            response = stream.next()
            assert (response.watch_id, response.header.revision) == (watch_id, revision)
            assert not any((response.events, response.created, response.canceled))


def require_progress_after_request(watcher: EtcdClient, writer: EtcdClient, key: bytes) -> None:
    """After a request, the watch of `key/` learns of a write elsewhere, and no read is needed.

    A busy machine can delay that write until the request no longer counts. So the requests go on
    until a notification comes. Their answers have another watch id.
    """
    prefix = key + b"/"
    with watcher.watch_stream() as stream:
        watch_id = stream.create(prefix, prefix_end(prefix), progress_notify=True).watch_id
        promised = 0

        def is_notified() -> bool:
            nonlocal promised
            stream.send_progress_request()
            watched = writer.put(prefix + b"a").header.revision
            writer.put(key + b"-other")
            before, is_delivered = promised, False
            while not is_delivered:
                response = stream.next()
                if is_delivered := bool(response.events):
                    assert response.events[0].kv.mod_revision == watched > promised
                elif response.watch_id == watch_id:
                    assert response.header.revision > promised
                    promised = response.header.revision
            return promised > before

        for _ in range(ROUNDS):
            wait_until(is_notified, 10, every=0.01)
