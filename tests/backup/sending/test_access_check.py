"""A member that does not send notices that its credentials or its key file no longer work."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.sending.access_check import CHECK_SECONDS, AccessCheck


async def test_access_check_reports_a_repeated_failure_until_it_ends():
    now, refused = 0.0, DestinationError("403")
    place = SimpleNamespace(exists=AsyncMock(side_effect=[False, refused, refused, False]))
    destination = SimpleNamespace(open=AsyncMock(return_value=place), key_error="")
    clock, host = SimpleNamespace(now=lambda: now), SimpleNamespace(cluster_id=1)
    check = AccessCheck(
        SimpleNamespace(clock=clock, host=host, destination=destination, reason_for=str)
    )
    for expected in ("", "", "403", ""):
        now += CHECK_SECONDS
        await check.step()
        await check.step()  # is not due
        assert check.problem == expected
