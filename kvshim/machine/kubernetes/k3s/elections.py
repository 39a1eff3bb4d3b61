"""Longer leases for K3s's elections, so that it outlasts a stall of its store.

K3s exits when it cannot renew a lease, by default after 10 s. Its own election already has these
durations. The deadline and the retry period together stay well under a Node's 50 s of grace.

A component gets all three values or none: a lease that is shorter than its deadline makes K3s
panic. So the hook before K3s's start writes the file again if the user has set one since.
`name-=value` would let the user's value win, but an older K3s takes that for an unknown flag.
"""

from pathlib import Path
from typing import Final

from kvshim.machine.kubernetes.k3s.settings import K3sSettings

DURATIONS: Final = {"lease-duration": "45s", "renew-deadline": "30s", "retry-period": "5s"}
_OLDER_NAMES: Final = {
    "kube-controller-manager-arg": ("kube-controller-arg",),
    "kube-scheduler-arg": (),
    "kube-cloud-controller-manager-arg": ("kube-cloud-controller-arg",),
}
_HEADER: Final = (
    "# Written by `kvshim setup`, so that K3s outlasts a stall of its store.",
    "# Do not edit it. A component is left out if you set its leader-elect flags elsewhere.",
)


def path_of(found: K3sSettings) -> Path:
    """It sorts late, since a later file's list replaces an earlier one's."""
    return found.drop_in.with_name("zz-kvshim-leases.yaml")


def text_for(found: K3sSettings) -> str:
    """The file's content; empty if the user has set the elections of all components."""
    lines = []
    for name in _OLDER_NAMES:
        if not _is_set_by_user(found, name):
            lines += [f"{name}+:", *(f"  - leader-elect-{k}={v}" for k, v in DURATIONS.items())]
    return "".join(f"{line}\n" for line in (*_HEADER, *lines)) if lines else ""


def is_mixed(found: K3sSettings) -> bool:
    """Has the user set the election of a component since the file was written?"""
    return any(
        each.origin == path_of(found) and _is_set_by_user(found, name)
        for name in _OLDER_NAMES
        for each in found.settings.get(name, ())
    )


def _is_set_by_user(found: K3sSettings, name: str) -> bool:
    flags = (
        each.text.lstrip("-")
        for spelling in (name, *_OLDER_NAMES[name])
        for each in found.settings.get(spelling, ())
        if each.origin != path_of(found)
    )
    # The scheduler's config file can set the election too, and flags would override it.
    return any(flag.startswith(("leader-elect", "config=")) for flag in flags)
