"""Versions that clients and operators see."""

from kvshim import __version__

KVSHIM_VERSION = __version__

ETCD_VERSION = "3.7.5"
"""The version of etcd that `Status` and `/version` report (docs/dev/COMPATIBILITY.md)."""

FORMAT_VERSION = 10
"""The newest cluster version that this binary supports: it covers the content of log entries, kv.db
and snapshots, and the calls between members. A cluster never exceeds the version of any member.
`kvshim.store.apply.versions` lists what each version added.
"""

AUTOMATIC_VERSION = 9
"""The version to which a cluster rises by itself. Release 0.3.0 still opens its data."""

_SERVED_BY_ALL = {1: "3.6.0", 5: "3.7.0"}
"""The cluster version from which all members serve an etcd version. A new minor version of
`ETCD_VERSION` needs a new `FORMAT_VERSION` and a line here. Version 5 added nothing else."""


def etcd_cluster_version(version: int) -> str:
    """The etcd version, `major.minor.0`, that all members serve at this cluster version."""
    return _SERVED_BY_ALL[max(least for least in _SERVED_BY_ALL if least <= version)]
