"""`python -m bench.everything.probe TARGET`: reads one key again and again, until it is stopped.

It prints when each read began and ended. In the benchmark's own process, it would also time that
process's pauses.
"""

import sys
import time
from contextlib import suppress

import grpc

from tests.support.grpc_client import EtcdClient

PACE_SECONDS = 0.02


def main(target: str) -> None:
    client = EtcdClient(target)
    while True:
        began = time.monotonic()
        with suppress(grpc.RpcError):
            client.range(b"probe", serializable=True)
        print(began, time.monotonic(), flush=True)
        time.sleep(PACE_SECONDS)


if __name__ == "__main__":
    main(sys.argv[1])
