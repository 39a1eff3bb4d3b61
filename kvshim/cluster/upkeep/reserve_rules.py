"""Which writes pass in the reserve above the quota, and on a nearly full disk.

The rules see keys and lengths, never an object. Pure.

docs/design/store.md has the reasons.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from kvshim.base.requests import Compare, Put, Txn
from kvshim.cluster.upkeep.disk_space import is_critical
from kvshim.cluster.upkeep.usage import LARGE_SHARE, ResourceUsage, StoreUsage
from kvshim.store.backend.disk_reserve import DiskUsage

RESERVE_BYTES_MIN: Final = 16 << 20

SMALL_BYTES: Final = 16 << 10
"""The key and the value of a small write."""

GROWTH_BYTES: Final = 2 << 10
GROWTH_SHARE: Final = 1 / 8
"""A value that grows by more than both together is much larger. A last status is not."""

DELETION_MARK_BYTES: Final = 128
"""Enough for `deletionTimestamp`, the grace period and a finalizer."""

SMALL_ONLY_BYTES: Final = 48 << 20
"""Free disk space down to which large updates pass: Kubernetes rewrites a pod to delete it. An
object that is rewritten without end cannot take the space below."""

LEASES_ONLY_BYTES: Final = 40 << 20
NO_ROOM_BYTES: Final = 32 << 20
"""Free disk space down to which small updates pass, and Leases. The rest is needed to delete,
compact, checkpoint and restart."""

SHORT_TTL_SECONDS: Final = 300
"""An API server announces itself under a lease of 15 s. Those of Events last an hour."""

_LEASES: Final = b"leases/"

_CONTROL_PLANE_KEY: Final = re.compile(
    rb"""(masterleases | peerserverleases | ranges)/.*
    | leases/kube-system/(apiserver-.* | kube-controller-manager | kube-scheduler)
    | configmaps/kube-system/extension-apiserver-authentication
    | configmaps/kube-system/kube-apiserver-legacy-service-account-token-tracking
    | secrets/kube-system/(k3s | rke2)-serving
    | (services/specs | services/endpoints | endpointslices)/default/kubernetes""",
    re.VERBOSE,
)
"""The few keys that a control plane writes about itself."""

_START_KEYS: Final = (
    b"apiregistration.k8s.io/apiservices/",
    b"clusterrolebindings/",
    b"clusterroles/",
    b"flowschemas/",
    b"ipaddresses/",
    b"namespaces/default",
    b"namespaces/kube-",
    b"priorityclasses/system-",
    b"prioritylevelconfigurations/",
    b"rolebindings/kube-",
    b"roles/kube-",
    b"servicecidrs/",
    b"storageversions/",
)
"""Where a starting API server creates the defaults that are missing, as after an upgrade."""


class Stage(IntEnum):
    """How much of the reserve is in use."""

    BELOW = 0
    FIRST_HALF = 1
    SECOND_HALF = 2
    NEAR_END = 3
    FULL = 4


class DiskRoom(IntEnum):
    """What the free space suffices for."""

    NONE = 0
    LEASES = 1
    SMALL_UPDATES = 2
    UPDATES = 3
    ENOUGH = 4


def disk_room(disk: DiskUsage | None) -> DiskRoom:
    """For a member that guards its disk."""
    if disk is None or not is_critical(disk):
        return DiskRoom.ENOUGH
    if disk.free >= SMALL_ONLY_BYTES:
        return DiskRoom.UPDATES
    if disk.free >= LEASES_ONLY_BYTES:
        return DiskRoom.SMALL_UPDATES
    return DiskRoom.LEASES if disk.free >= NO_ROOM_BYTES else DiskRoom.NONE


def reserve_bytes(quota: int) -> int:
    """The size of the reserve above a quota."""
    return max(quota // 2, RESERVE_BYTES_MIN)


@dataclass(frozen=True, slots=True)
class Level:
    """A store's size beside its quota. A negative quota means none."""

    quota: int
    in_use: int

    @property
    def left(self) -> int:
        """Bytes up to the end of the reserve."""
        return self.quota + reserve_bytes(self.quota) - self.in_use

    @property
    def stage(self) -> Stage:
        if self.quota < 0 or self.in_use < self.quota:
            return Stage.BELOW
        if self.left > reserve_bytes(self.quota) // 2:
            return Stage.FIRST_HALF
        if self.left > reserve_bytes(self.quota) // 8:
            return Stage.SECOND_HALF
        return Stage.NEAR_END if self.left > 0 else Stage.FULL

    @property
    def history_allowed(self) -> int:
        """The history that a large resource may have from the second half on.

        Without any, live objects that reach this far could never be marked for deletion.
        """
        return self.left // 4

    def holds(self, large: ResourceUsage) -> bool:
        """True if the updates of a large resource have to wait for a compaction."""
        return self.stage >= Stage.SECOND_HALF and large.history_bytes > self.history_allowed


@dataclass(frozen=True, slots=True)
class Write:
    """One put."""

    key: bytes
    path: bytes
    """The key without its API server's prefix. Empty for a key that is not Kubernetes'."""
    size: int
    old_size: int
    """0 for a new key."""

    @property
    def grows(self) -> bool:
        """True for a new key, or a much larger value."""
        return not self.old_size or self.size > self.old_size * (1 + GROWTH_SHARE) + GROWTH_BYTES

    @property
    def is_small(self) -> bool:
        return self.size <= SMALL_BYTES


def puts_of(request: object) -> Iterator[tuple[Put, bool]]:
    """All puts that a request may run, each with whether it runs only if its key exists."""
    if isinstance(request, Put):
        yield request, request.ignore_value or request.ignore_lease
    elif isinstance(request, Txn):
        existing = {
            each.key
            for each in request.compare
            if (each.target, each.result) == (Compare.MOD, Compare.EQUAL)
            and each.number > 0
            and not each.range_end
        }
        for operation in request.success:
            for put, is_update in puts_of(operation):
                yield put, is_update or put.key in existing
        for operation in request.failure:
            yield from puts_of(operation)


def is_vital(write: Write, usage: StoreUsage | None) -> bool:
    """True if a control plane stops without this write. It passes until NOSPACE."""
    if _CONTROL_PLANE_KEY.fullmatch(write.path):
        return True
    if not (write.is_small and write.path.startswith(_LEASES)):
        return False
    if not write.grows or usage is None:
        return True
    # Renewals are much of a healthy cluster's history, so only live Leases show a runaway.
    leases = usage.large_resource_of(write.key)
    return leases is None or leases.live_bytes < LARGE_SHARE * usage.total_bytes


def passes_reserve(write: Write, level: Level, usage: StoreUsage | None) -> bool:
    """For a write above the quota that is not vital. Without `usage` any resource may be large."""
    if usage is None:
        return level.stage is Stage.FIRST_HALF and not write.grows
    is_near_end = level.stage >= Stage.NEAR_END
    large = usage.large_resource_of(write.key)
    if large is None:
        return not (is_near_end and write.grows) or _start_needs(write)
    if write.grows or level.holds(large):
        return False
    return not is_near_end or write.size <= write.old_size + DELETION_MARK_BYTES


def passes_low_disk(write: Write, room: DiskRoom) -> bool:
    """For a write on a nearly full disk that is not vital."""
    fits = write.is_small or room >= DiskRoom.UPDATES
    return (fits and not write.grows) or _start_needs(write)


def _start_needs(write: Write) -> bool:
    return write.path.startswith(_START_KEYS)
