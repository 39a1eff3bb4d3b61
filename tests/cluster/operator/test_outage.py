"""The warning of writes that PostgreSQL has lost ends without a restart."""

from pathlib import Path

import pytest

from kvshim.cluster.operator import outage as outage_module
from kvshim.cluster.operator.outage import Outage


def codes(outage: Outage) -> list[str]:
    return [cause.code for cause in outage.causes()]


def test_lost_history_is_shown_until_its_preserved_caches_are_deleted() -> None:
    caches = [Path("revision-7-1.db")]
    outage = Outage(lambda: caches)
    outage.lost_history("PostgreSQL was restored")
    assert codes(outage) == codes(outage) == ["history-lost", "cache-set-aside"]
    caches.clear()
    assert codes(outage) == []


def test_lost_history_without_a_cache_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    outage = Outage()
    outage.lost_history("PostgreSQL was restored")
    assert codes(outage) == ["history-lost"]
    monkeypatch.setattr(outage_module, "LOSS_SHOWN_SECONDS", 0.0)
    outage.lost_history("PostgreSQL was restored")
    assert codes(outage) == []
