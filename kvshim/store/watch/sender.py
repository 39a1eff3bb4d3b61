"""Sends the responses of a stream's outbox to its client. Event loop.

A module of its own, so that it is compiled: with many watchers an event costs little else. Each
stream releases its events before the next one encodes its own. Otherwise all clients would wait for
the last one.
"""

import time

from kvshim.base.rpc import BidiCall
from kvshim.metrics.storage import WatchMetrics
from kvshim.store.watch.encode import HeaderOf, control_response, event_responses
from kvshim.store.watch.outbox import Delivery
from kvshim.store.watch.stream import WatchStream


async def send_all(
    call: BidiCall,
    stream: WatchStream,
    header_of: HeaderOf,
    max_response_bytes: int,
    metrics: WatchMetrics | None = None,
) -> None:
    """Send what the stream's outbox holds and will hold, until cancelled or not permitted."""
    outbox = stream.outbox
    while True:
        item = outbox.next()
        if item is None:
            call.flush()
            await outbox.wait_for_item()
        else:
            began = time.perf_counter()
            if isinstance(item, Delivery):
                if (permit := item.watcher.spec.permit) is not None:
                    permit.require()
                responses = event_responses(item, header_of, max_response_bytes)
                item.drop_events()
                responses.reverse()
                while responses:  # an idle stream keeps none of them
                    await call.send(responses.pop())
                if metrics is not None:
                    metrics.events_sent(item.count, time.perf_counter() - began)
            else:
                await call.send(control_response(item, header_of))
                if metrics is not None:
                    metrics.notice_sent(time.perf_counter() - began)
            stream.sent(item)
