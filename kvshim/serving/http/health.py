"""`/health`, `/livez` and `/readyz` with etcd 3.7's bodies, texts and checks. Event loop only.

`HealthSource` provides the facts; the node implements it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Protocol

from kvshim.base.errors import KvshimError, RequestError
from kvshim.logs import Logger
from kvshim.metrics.server import HealthMetrics
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.http.routes import (
    Handler,
    HttpRequest,
    HttpResponse,
    Routes,
    compact_json,
    error_text,
    ok_text,
)

CHECK_SECONDS_MAX = 7.0
"""etcd's request timeout with default flags: 5 s and two election timeouts."""

LEADERLESS_SECONDS_MAX = 2.5
"""Limit while no leader is known: longer than an election, shorter than the timeout of probes."""

NO_LEADER = "RAFT NO LEADER"


class HealthSource(Protocol):
    """The node's health. Reads raise RequestError when they fail."""

    async def linearizable_read(self) -> None: ...
    async def serializable_read(self) -> None: ...
    def alarms(self) -> Iterable[int]:
        """Types of the active alarms, as numbers of `rpc_pb2.AlarmType`."""
        ...

    def has_leader(self) -> bool: ...
    def why_leaderless(self) -> str:
        """Why the members have no leader; called while none is known."""
        ...

    def is_learner(self) -> bool: ...


class CheckFailed(Exception):
    """A check failed; the text is what etcd prints after its name."""


class CheckType(Enum):
    LIVEZ = "livez"
    READYZ = "readyz"


type Check = Callable[[], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class HealthReport:
    """A line for each check, and whether all passed."""

    passed: bool
    report: str


class HealthPages:
    """The health routes of one node."""

    def __init__(self, source: HealthSource, metrics: HealthMetrics, log: Logger) -> None:
        self._source = source
        self._metrics = metrics
        self._log = log

    def routes(self) -> Routes:
        livez: dict[str, Check] = {"serializable_read": self._serializable_read}
        readyz: dict[str, Check] = {
            "data_corruption": self._data_corruption,
            "serializable_read": self._serializable_read,
            "linearizable_read": self._linearizable_read,
            "non_learner": self._non_learner,
        }
        return {
            "/health": self.health,
            **self._check_routes(CheckType.LIVEZ, livez),
            **self._check_routes(CheckType.READYZ, readyz),
        }

    async def health(self, request: HttpRequest) -> HttpResponse:
        """The older page: one JSON object, `?exclude=NOSPACE` and `?serializable=true`."""
        serializable = request.first("serializable") == "true"
        reason = await self._unhealthy(request.query.get("exclude", ()), serializable=serializable)
        body = compact_json({"health": "false" if reason else "true", "reason": reason})
        if reason:
            self._metrics.health_failures.total += 1
            self._log.warn("/health error", output=body, status=503)
            return error_text(503, body)
        self._metrics.health_success.total += 1
        return ok_text(body)

    async def _unhealthy(self, excluded: Iterable[str], *, serializable: bool) -> str:
        """The reason with etcd's text; empty if healthy."""
        for alarm in self._source.alarms():
            name = _alarm_name(alarm)
            if name not in excluded:
                return f"ALARM {name}"
        if not serializable and not self._source.has_leader():
            return NO_LEADER
        read = self._serializable_read if serializable else self._linearizable_read
        try:
            await read()
        except CheckFailed as error:
            return f"RANGE ERROR:{error}"
        return ""

    def _check_routes(self, kind: CheckType, checks: Mapping[str, Check]) -> dict[str, Handler]:
        """The page that runs all checks but the excluded ones, and a page for each check."""
        root = f"/{kind.value}"

        async def run_all(request: HttpRequest) -> HttpResponse:
            excluded = {name for name in request.query.get("exclude", ()) if name}
            unknown = excluded - checks.keys()
            if unknown:
                self._log.warn(
                    "some health checks cannot be excluded", names=sorted(unknown), path=root
                )
            chosen = {name: check for name, check in checks.items() if name not in excluded}
            return self._page(request, root, await self._run(kind, chosen))

        def run_one(name: str, check: Check) -> Handler:
            async def run(request: HttpRequest) -> HttpResponse:
                outcome = await self._run(kind, {name: check})
                return self._page(request, f"{root}/{name}", outcome)

            return run

        alone = {f"{root}/{name}": run_one(name, check) for name, check in checks.items()}
        return {root: run_all, **alone}

    async def _run(self, kind: CheckType, checks: Mapping[str, Check]) -> HealthReport:
        lines: list[str] = []
        passed = True
        for name, check in checks.items():
            try:
                await check()
            except CheckFailed as error:
                lines.append(f"[-]{name} failed: {error}\n")
                self._metrics.check_failed(kind.value, name)
                passed = False
            else:
                lines.append(f"[+]{name} ok\n")
                self._metrics.check_passed(kind.value, name)
        return HealthReport(passed, "".join(lines))

    def _page(self, request: HttpRequest, path: str, outcome: HealthReport) -> HttpResponse:
        """Details are shown when a check failed or `?verbose` asks for them."""
        if not outcome.passed:
            self._log.error("Health check error", path=path, reason=outcome.report, status=503)
            return error_text(503, outcome.report)
        report = outcome.report if "verbose" in request.query else ""
        page = ok_text(f"{report}ok\n")
        return HttpResponse(
            page.status, page.content_type, page.body, {"X-Content-Type-Options": "nosniff"}
        )

    async def _serializable_read(self) -> None:
        await _in_time(self._source.serializable_read(), CHECK_SECONDS_MAX)

    async def _linearizable_read(self) -> None:
        """Fail with the lack of a leader if that is the reason, where etcd reports a deadline."""
        limit = CHECK_SECONDS_MAX if self._source.has_leader() else LEADERLESS_SECONDS_MAX
        try:
            await _in_time(self._source.linearizable_read(), limit)
        except CheckFailed:
            if not self._source.has_leader():
                raise CheckFailed(f"{NO_LEADER} ({self._source.why_leaderless()})") from None
            raise

    async def _data_corruption(self) -> None:
        if rpc_pb2.CORRUPT in self._source.alarms():
            raise CheckFailed("alarm activated: CORRUPT")

    async def _non_learner(self) -> None:
        if self._source.is_learner():
            raise CheckFailed("not supported for learner")


async def _in_time(read: Awaitable[None], seconds_max: float) -> None:
    try:
        async with asyncio.timeout(seconds_max):
            await read
    except TimeoutError:
        raise CheckFailed("context deadline exceeded") from None
    except (RequestError, KvshimError) as error:
        raise CheckFailed(str(error)) from error


def _alarm_name(alarm: int) -> str:
    match alarm:
        case rpc_pb2.NOSPACE:
            return "NOSPACE"
        case rpc_pb2.CORRUPT:
            return "CORRUPT"
        case _:
            return "UNKNOWN"
