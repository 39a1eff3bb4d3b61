"""Writers that keep an API server busy, and remember what it acknowledged."""

import itertools
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from conformance.kubernetes.apiserver import ApiServer
from conformance.kubernetes.client import ApiError
from conformance.kubernetes.objects import config_map
from tests.support.waiting import wait_until

WRITERS = 4


@dataclass(slots=True)
class Load:
    """Writers that create ConfigMaps continuously and remember the acknowledged ones."""

    apiserver: ApiServer
    path: str
    acknowledged: dict[str, int] = field(default_factory=dict)
    acknowledged_at: list[float] = field(default_factory=list)
    """By the monotonic clock."""
    failures: list[str] = field(default_factory=list)
    _stopping: threading.Event = field(default_factory=threading.Event)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Write inside the block."""
        threads = [threading.Thread(target=self._write, args=(n,)) for n in range(WRITERS)]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self._stopping.set()
            for thread in threads:
                thread.join(60)

    def wait_for_more(self, count: int, timeout_seconds: float) -> None:
        """Wait until this many further writes are acknowledged."""
        goal = len(self.acknowledged) + count
        wait_until(
            lambda: len(self.acknowledged) >= goal, timeout_seconds, lambda: self.failures[-5:]
        )

    def longest_gap_seconds(self, since: float) -> float:
        """The longest time without an acknowledgement for any writer."""
        times = [since, *sorted(at for at in self.acknowledged_at if at > since)]
        return max((after - before for before, after in itertools.pairwise(times)), default=0.0)

    def _write(self, writer: int) -> None:
        number = 0
        with self.apiserver.client() as client:
            while not self._stopping.is_set():
                number += 1
                name = f"writer-{writer}-{number:06}"
                try:
                    stored = client.create(self.path, config_map(name, {"payload": "x" * 256}))
                except (ApiError, OSError) as failure:
                    # Not acknowledged, so perhaps stored. The name is not used again.
                    self.failures.append(str(failure))
                    time.sleep(0.05)
                else:
                    self.acknowledged[name] = int(stored["metadata"]["resourceVersion"])
                    self.acknowledged_at.append(time.monotonic())
