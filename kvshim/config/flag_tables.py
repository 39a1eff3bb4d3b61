"""All flag tables joined, with look-ups by exact and by similar name.

Pure data, built at import.
"""

from collections.abc import Iterable, Mapping

from kvshim.config.etcd_other_flags import (
    AUTH,
    FEATURES,
    IGNORED,
    LOGGING,
    MONITORING,
    SECURITY,
    TRACING,
    UNSAFE,
)
from kvshim.config.etcd_server_flags import CLUSTERING, MEMBER
from kvshim.config.extra_flags import EXTRAS
from kvshim.config.flag import Flag, Passing
from kvshim.config.retired_flags import RETIRED, RetiredFlag

ETCD_FLAGS: tuple[Flag, ...] = (
    *MEMBER,
    *CLUSTERING,
    *SECURITY,
    *AUTH,
    *MONITORING,
    *LOGGING,
    *TRACING,
    *FEATURES,
    *UNSAFE,
    *IGNORED,
)
"""Every flag of etcd 3.7."""

RETIRED_BY_NAME: Mapping[str, RetiredFlag] = {row.flag.name: row for row in RETIRED}

BY_NAME: Mapping[str, Flag] = {
    flag.name: flag for flag in (*ETCD_FLAGS, *(row.flag for row in RETIRED), *EXTRAS)
}
"""Every flag that the command line accepts."""

EXTRA_NAMES = frozenset(flag.name for flag in EXTRAS)


def names_with(passing: Passing) -> list[str]:
    """The names of the flags that are passed on in this way."""
    return [name for name, flag in BY_NAME.items() if flag.passing is passing]


def env_name(flag: Flag) -> str:
    """The environment variable of a flag, by etcd's rule. kvshim's own flags have its prefix."""
    prefix = "KVSHIM_" if flag.name in EXTRA_NAMES else "ETCD_"
    return prefix + flag.name.upper().replace("-", "_")


def nearest(name: str, more: Iterable[str] = ()) -> str | None:
    """The known flag, or the one of `more` names, that a mistyped name resembles most, if any."""
    return nearest_of(name, [*more, *(f.name for f in BY_NAME.values() if f not in IGNORED)])


def nearest_of(name: str, names: Iterable[str]) -> str | None:
    """The one of `names` that a mistyped name resembles most, if any."""
    import difflib

    return next(iter(difflib.get_close_matches(name, list(names), n=1, cutoff=0.6)), None)
