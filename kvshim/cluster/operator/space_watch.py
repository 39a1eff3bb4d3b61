"""Watches this member's store fill up, and has a child process find what fills it. Event loop.

A store below the warning that does not grow steadily costs one sample a minute.
"""

import asyncio
import json
import math
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvshim.admin.calls import StatusRequest
from kvshim.admin.space import CulpritQuery, KeyGroup, SpaceReport, plain_name
from kvshim.base.child import running_child
from kvshim.base.child_process import python_command
from kvshim.base.component import first_of
from kvshim.base.errors import KvshimError
from kvshim.base.json_values import from_json, to_json
from kvshim.base.periodic import run_periodically
from kvshim.cluster.operator.cluster_facts import is_near_quota
from kvshim.cluster.operator.growth import SAMPLE_SECONDS, Forecast, Growth
from kvshim.cluster.upkeep.compactor import INTERVAL_SECONDS_MAX
from kvshim.cluster.upkeep.reserve import ReserveState
from kvshim.cluster.upkeep.reserve_rules import Stage
from kvshim.cluster.upkeep.usage import LISTED_MAX
from kvshim.config.model import Config
from kvshim.store.mvcc.store import Store

WAIT_SECONDS_MAX: Final = 4.0
"""How long a status waits for a search. After that it shows the previous result."""

SEARCH_SECONDS_MAX: Final = 300.0
FRESH_SECONDS: Final = 2.0
REUSE_SECONDS: Final = 600.0
"""How old a result may be for a typed command, and for a status that repeats by itself."""

CHANGED_SHARE: Final = 0.05
"""A result lasts only a minute if the size has changed by this share of the quota."""

COMPACTOR_SECONDS_MAX: Final = 1800
"""An API server compacts every five minutes. After this long, it is taken not to."""


class SpaceWatch:
    """Runs at most one search at a time."""

    def __init__(self, config: Config, store: Store, reserve: Callable[[], ReserveState]) -> None:
        self._quota = config.quota_backend_bytes
        self._compaction = config.auto_compaction
        self._store = store
        self._reserve = reserve
        self._now = asyncio.get_running_loop().time
        self._database = store.backend.path
        self._growth = Growth()
        self._forecast: Forecast | None = None
        self._largest: list[KeyGroup] = []
        self._searched_at = -math.inf
        self._searched_bytes = 0
        self._wanted = asyncio.Event()
        self._finished = asyncio.Event()

    async def run(self) -> None:
        """Work until cancelled."""
        await first_of(run_periodically(self._sample, SAMPLE_SECONDS), self._search_when_wanted())

    async def prepare(self, request: StatusRequest) -> None:
        """Bring the report up to date for a status."""
        await self._refresh(REUSE_SECONDS if request.reuses_check else FRESH_SECONDS)

    async def _refresh(self, age_seconds_max: float) -> None:
        """Search again if the store is filling up, and the last result is outdated."""
        if not self._is_filling:
            self._largest, self._searched_at = [], -math.inf
            return
        change = abs(self._store.backend.bytes_in_use - self._searched_bytes)
        if not self._largest or change > CHANGED_SHARE * self._quota:
            age_seconds_max = min(age_seconds_max, SAMPLE_SECONDS)
        if self._now() - self._searched_at > age_seconds_max:
            self._finished.clear()
            self._wanted.set()
            with suppress(TimeoutError):
                async with asyncio.timeout(WAIT_SECONDS_MAX):
                    await self._finished.wait()

    def report(self) -> SpaceReport | None:
        """None while there is enough space."""
        state = self._reserve()
        if not self._is_filling and not state.disk_is_low:
            return None
        return SpaceReport(
            reserve_bytes=state.reserve_bytes,
            refused=[
                plain_name(each.name) if each.folder else each.name
                for each in state.refused[:LISTED_MAX]
            ],
            refused_count=len(state.refused),
            refuses_new_keys=state.reserve_bytes > 0 and state.stage >= Stage.NEAR_END,
            disk_is_low=state.disk_is_low,
            full_in_seconds=self._full_in_seconds(),
            is_compacted=self._is_compacted(),
            culprit=next((each for each in self._largest if each.is_runaway), None),
            largest=self._largest,
        )

    @property
    def _is_filling(self) -> bool:
        is_near = is_near_quota(self._store.backend.bytes_in_use, self._quota)
        return is_near or self._forecast is not None

    def _full_in_seconds(self) -> int | None:
        if self._forecast is None or not self._largest:
            return None
        seconds = self._forecast.full_in_seconds
        if self._largest[0].is_history and self._compaction is not None:
            grows_for_seconds = self._compaction.period_s + INTERVAL_SECONDS_MAX
            return seconds if seconds <= grows_for_seconds else None
        return seconds

    def _is_compacted(self) -> bool:
        if self._compaction is not None or not self._largest:
            return True
        last = self._largest[0].compactor_revision
        return last is not None and last >= self._growth.revision_before(COMPACTOR_SECONDS_MAX)

    async def _sample(self) -> None:
        if self._database is not self._store.backend.path:  # a received store has not grown here
            self._database, self._growth = self._store.backend.path, Growth()
        self._growth.add(self._store.backend.bytes_in_use, self._store.revision)
        self._forecast = self._growth.forecast(self._quota)
        await self._refresh(REUSE_SECONDS)

    async def _search_when_wanted(self) -> None:
        while True:
            await self._wanted.wait()
            self._searched_bytes = self._store.backend.bytes_in_use
            try:
                self._largest = await self._search()
            except OSError, ValueError, KvshimError:
                self._largest = []  # the advice is then `kvshim du`, which shows such an error
            self._searched_at = self._now()
            self._wanted.clear()
            self._finished.set()

    def _query(self) -> CulpritQuery:
        backend, forecast = self._store.backend, self._forecast
        path, size = str(backend.path), backend.bytes_in_use
        if self._database is not backend.path:
            return CulpritQuery(path)
        before = self._growth.last_below(size - size // 4)
        if before is not None and is_near_quota(size, self._quota):
            return CulpritQuery(path, before[1], 1 - before[0] / size)
        if forecast is None:
            return CulpritQuery(path)
        share = forecast.grown_bytes / size
        return CulpritQuery(path, forecast.since_revision, share, is_forecast=True)

    async def _search(self) -> list[KeyGroup]:
        self._store.commit_pending()
        query = json.dumps(to_json(self._query()))
        command = python_command("kvshim.inspection.culprit")
        async with (
            running_child(command, f"{query}\n".encode()) as child,
            asyncio.timeout(SEARCH_SECONDS_MAX),
        ):
            return [from_json(KeyGroup, each) for each in json.loads(await child.stdout.readline())]
