"""Counts a node's objects, and finds the cycles that only its garbage collector would free.

Python imports a module of this name at start if its folder is on `PYTHONPATH`. Each connection to
the port that `GARBAGE_PROBE` names sends `objects` or `cycles`, and gets counts by type in JSON.

It also makes the caches of entries and pages small. At their usual sizes they would still be
filling at the end of a run, which looks like a leak.
"""

import gc
import json
import os
import signal
import socket
import threading
from collections import Counter
from functools import partialmethod
from types import FrameType

CACHE_BYTES = 256 << 10


def name_of(thing: object) -> str:
    if isinstance(thing, FrameType):
        return f"{os.path.basename(thing.f_code.co_filename)}:{thing.f_code.co_name}()"
    return type(thing).__name__


def in_cycles(garbage: list[object]) -> list[object]:
    """`garbage` without the objects that merely hang from a cycle."""
    edges = {id(thing): set(map(id, gc.get_referents(thing))) for thing in garbage}
    while ends := [one for one, others in edges.items() if not any(o in edges for o in others)]:
        for end in ends:
            del edges[end]
    return [thing for thing in garbage if id(thing) in edges]


def objects() -> Counter[str]:
    """Those that were made since the node became ready: it freezes the older ones."""
    return Counter(type(each).__name__ for each in gc.get_objects())


def cycles() -> Counter[str]:
    """The objects in dead cycles since the last call. Turns the collector off."""
    gc.disable()
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    gc.set_debug(0)
    found = Counter(map(name_of, in_cycles(gc.garbage)))
    gc.garbage.clear()
    if found:
        gc.collect()
    return found


def serve(listener: socket.socket) -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGTERM, signal.SIGINT))
    while True:
        with listener.accept()[0] as connection:
            report = cycles if connection.recv(16) == b"cycles" else objects
            connection.sendall(json.dumps(report()).encode())


def shrink_caches() -> None:
    from kvshim.store.backend.options import BackendOptions
    from raft.options import NodeOptions

    NodeOptions.__init__ = partialmethod(NodeOptions.__init__, cache_bytes_max=CACHE_BYTES)
    BackendOptions.__init__ = partialmethod(BackendOptions.__init__, page_cache_bytes=CACHE_BYTES)


# Not in the node's children, but again when `kvshim join` replaces itself by the node.
pid = str(os.getpid())
if (port := os.environ.get("GARBAGE_PROBE")) and os.environ.setdefault("PROBED_PID", pid) == pid:
    shrink_caches()
    listener = socket.create_server(("127.0.0.1", int(port)))
    threading.Thread(target=serve, args=(listener,), name="probe", daemon=True).start()
