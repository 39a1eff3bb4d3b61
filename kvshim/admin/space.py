"""What `kvshim status` knows about a store that is filling up. Pure; see `status` for the JSON."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Final

from kvshim.base.json_values import LOCAL

LOW_DISK: Final = "kvshim:LOWDISK"
"""In the `errors` of etcd's Status while a member refuses writes for its disk."""

_NAME_CHARACTERS_MAX: Final = 320
"""Enough for the longest resource of Kubernetes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyGroup:
    """One resource of one API server, or a folder of other keys. Unknown texts are empty."""

    resource: str = ""
    """As kubectl takes it. Empty for keys that are not Kubernetes'."""
    folder: str = ""
    """The first folder of such other keys."""
    etcd_prefix: str = ""
    """Set if several API servers use the store."""
    keys: int
    live_bytes: int
    history_bytes: int
    is_history: bool
    """True if old versions are the cause, so that deleting keys would not help."""
    is_runaway: bool = False
    """True if this group, and no other, explains most of the growth that the member has seen."""
    oldest_seconds: int | None = None
    newest_seconds: int | None = None
    """The ages of the first and the last created key."""
    namespaces: int = 0
    namespace: str = ""
    """The one that holds the most."""
    namespace_keys: int = 0
    is_spread: bool = False
    """True if other namespaces hold much too."""
    rewritten: str = ""
    """The object in `namespace` that makes most of the history."""
    writer: str = ""
    """The field manager."""
    finalizers: Sequence[str] = ()
    compactor_revision: int | None = None
    """When an API server last compacted: 0 if never, None if Kubernetes does not use the store."""


@dataclass(frozen=True, slots=True)
class StoreSize:
    """A member's store, in bytes."""

    in_use: int
    quota: int
    disk_spare: int | None
    """What its disk can take before it is nearly full; None if that is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SpaceReport:
    """One member's store."""

    reserve_bytes: int = 0
    """The space above the quota; 0 if NOSPACE is raised at the quota."""
    refused: Sequence[str] = ()
    """The resources that may not grow; of very many, the largest."""
    refused_count: int = 0
    refuses_new_keys: bool = False
    """True near the end of the reserve."""
    disk_is_low: bool = False
    """True if new keys are refused for lack of disk space, without an alarm."""
    full_in_seconds: int | None = None
    """Set if steady growth will reach the quota within a day."""
    is_compacted: bool = True
    """False if neither this member nor an API server compacts regularly."""
    culprit: KeyGroup | None = None
    """The runaway among `largest`."""
    largest: Sequence[KeyGroup] = ()
    """Any runaway comes first."""
    sizes: Annotated[Sequence[StoreSize], LOCAL] = ()
    """For advice: the stores of all members that have a quota."""


@dataclass(frozen=True, slots=True)
class CulpritQuery:
    """The job of the process `kvshim.inspection.culprit`."""

    store_path: str
    grown_since: int = 0
    grown_share: float = 0.0
    """This share of the store was added since that revision; 0 if no growth was measured."""
    is_forecast: bool = False
    """True if the growth is steady, so history that is being compacted does not explain it."""


def plain_name(text: str) -> str:
    """A name that a client chose, so that it cannot pass for a sentence, a command or a URL."""
    return re.sub(r"[^\w./-]", "?", text[:_NAME_CHARACTERS_MAX], flags=re.ASCII)
