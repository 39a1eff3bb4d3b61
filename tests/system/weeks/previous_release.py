"""The known faults of the previous release, which the changelog lists. Empty it at a release."""

from collections.abc import Iterable

from tests.system.weeks.verdicts import UNSAFE, Broken

_OUTAGE = (Broken.NO_WRITES, Broken.STATUS, Broken.UNHEALED, Broken.REFUSED)
_WRONG_DATA = (*UNSAFE, *_OUTAGE, Broken.CACHE, Broken.BACKUPS, Broken.ADVICE)

KNOWN_FAULTS = {
    "share-hung": _OUTAGE,
    "share-mounted-afresh": _OUTAGE,
    "worsening-disk": (Broken.NO_WRITES,),
    "runaway": _OUTAGE,
    "full-disk": (Broken.TRACEBACK,),
    "join": (Broken.NO_WRITES, Broken.UNHEALED),
    "replace": (Broken.NO_WRITES, Broken.UNHEALED),
    "new-address": (Broken.EXIT,),
    "heartbeat-check-deleted": (Broken.NO_MESSAGE,),
    "wrong-clock": (Broken.NOT_REFUSED,),
    "flipped-bit": _WRONG_DATA,
    "stale-page": _WRONG_DATA,
    "stopped-image": _WRONG_DATA,
    "live-image": _WRONG_DATA,
}


def is_known_fault(kind: Broken, steps: Iterable[str]) -> bool:
    return any(kind in KNOWN_FAULTS.get(step, ()) for step in steps)
