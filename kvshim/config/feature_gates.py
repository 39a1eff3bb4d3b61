"""The feature gates of etcd 3.7, and their meaning in kvshim.

Pure data. Only `CompactHashCheck` has an effect. kvshim accepts the others, so that manifests with
them start, and warns once if one asks for behaviour that differs from kvshim's.
"""

from collections.abc import Mapping

COMPACT_HASH_CHECK = "CompactHashCheck"

DEFAULTS: Mapping[str, bool] = {
    "StopGRPCServiceOnDefrag": False,
    "TxnModeWriteWithSharedBuffer": True,
    "InitialCorruptCheck": False,
    COMPACT_HASH_CHECK: False,
    "LeaseCheckpoint": False,
    "LeaseCheckpointPersist": False,
    "SetMemberLocalAddr": False,
    "FastLeaseKeepAlive": True,
    "PriorityRequest": False,
}

ALL_ALPHA, ALL_BETA = "AllAlpha", "AllBeta"
_BETA = frozenset({"TxnModeWriteWithSharedBuffer", "FastLeaseKeepAlive"})

KNOWN_GATES: Mapping[str, bool] = {**DEFAULTS, ALL_ALPHA: False, ALL_BETA: False}

EFFECTS: Mapping[str, str] = {
    COMPACT_HASH_CHECK: "each compaction hashes the store, also above 64 MiB of live data",
}

NOTES: Mapping[str, str] = {
    "StopGRPCServiceOnDefrag": "kvshim never needs defragmentation",
    "TxnModeWriteWithSharedBuffer": "it tunes bbolt, which kvshim does not use",
    "InitialCorruptCheck": (
        "members' data is compared continuously: see docs/recovery.md#self-repair"
    ),
    "LeaseCheckpoint": "the remaining TTL of leases is always checkpointed",
    "LeaseCheckpointPersist": "the remaining TTL of leases is always persisted",
    "SetMemberLocalAddr": "the operating system chooses the source address of peer connections",
    "FastLeaseKeepAlive": "a lease renewal always waits until leadership is confirmed",
    "PriorityRequest": "kvshim has a single proposal queue",
    ALL_ALPHA: "kvshim has no alpha features other than CompactHashCheck",
    ALL_BETA: "kvshim has no beta features",
}


def stage(name: str) -> str:
    """The stage of a gate in etcd."""
    return "BETA" if name in _BETA or name == ALL_BETA else "ALPHA"


def effective(given: Mapping[str, bool]) -> frozenset[str]:
    """The gates that are on. A gate's own setting overrides that of its group."""
    state = dict(DEFAULTS)
    for group, is_member in ((ALL_ALPHA, False), (ALL_BETA, True)):
        if group in given:
            for name in state:
                if (name in _BETA) is is_member:
                    state[name] = given[group]
    state.update({name: on for name, on in given.items() if name in DEFAULTS})
    return frozenset(name for name, on in state.items() if on)
