"""The state of this machine, from its service, its data and its distribution (ADR 0072)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Final, Self

from kvshim.config import ClusterState, Config, SetupFor
from kvshim.host import distributions, service_settings, service_state
from kvshim.host.distribution import DistributionSettings, UsedStore
from kvshim.pki.client_files import ClientFiles
from kvshim.store.backend.member_file import Began, read_member
from raft.paths import exists

STATE_FLAG: Final = "initial-cluster-state"
"""The service's settings forbid a new cluster with it, once they have been used with data."""


class HostState(Enum):
    """What `kvshim setup` or a join finds."""

    FRESH = auto()
    """No data, and no sign that there has been any."""
    DATA_LOST = auto()
    """No data, although the service has had some, or the distribution has used it."""
    OTHER_STORE = auto()
    """No data, and the distribution has another store."""
    UNSERVED = auto()
    """Data that no service has served: of an interrupted setup or join, or of a restore."""
    NODE = auto()
    """The service's data, which the distribution uses or can still use."""
    BYPASSED = auto()
    """Data, but the distribution has another store, as after it was installed again."""


@dataclass(frozen=True, slots=True)
class Host:
    """This machine at one moment."""

    state: HostState
    data_dir: Path
    kubernetes: DistributionSettings
    uses_kvshim: bool
    """The distribution's settings name this node."""
    has_used_kvshim: bool
    is_founder: bool
    """Its node began a cluster empty, and not by a restore, an import or a join."""

    @classmethod
    def read(cls, config: Config, saved: Mapping[str, str]) -> Self:
        """For a node with these settings; `saved` are the service's. Raises `KvshimError`."""
        found, data_dir = distributions.read(config.setup_for), config.data_dir
        has_data = service_settings.holds_data(data_dir)
        # kubeadm may reach its members through a load balancer.
        is_through_balancer = (
            found.kind is SetupFor.KUBEADM
            and found.etcd is not None
            and (has_data or Path(found.etcd.ca_file).parent == found.certificates)
        )
        uses_kvshim = found.store is UsedStore.KVSHIM or is_through_balancer
        has_certificate = exists(ClientFiles.in_folder(found.certificates).certificate)
        has_used_kvshim = has_certificate or (uses_kvshim and found.has_run)
        if not uses_kvshim and found.store is not UsedStore.NONE:
            state = HostState.BYPASSED if has_data else HostState.OTHER_STORE
        elif has_data:
            has_served = STATE_FLAG in saved or service_state.is_enabled() or found.has_run
            state = HostState.NODE if has_served else HostState.UNSERVED
        else:
            is_lost = has_used_kvshim or forbids_new_cluster(saved)
            state = HostState.DATA_LOST if is_lost else HostState.FRESH
        note = read_member(data_dir) if has_data else None
        is_founder = note is not None and note.began is Began.FOUNDED
        return cls(state, data_dir, found, uses_kvshim, has_used_kvshim, is_founder)

    @property
    def has_data(self) -> bool:
        return self.state in (HostState.UNSERVED, HostState.NODE, HostState.BYPASSED)

    @property
    def begins_cluster(self) -> bool:
        """Would `kvshim setup` found a cluster here, or finish founding one?"""
        return not self.has_data or (self.state is HostState.UNSERVED and self.is_founder)


def forbids_new_cluster(saved: Mapping[str, str]) -> bool:
    """Have the service's settings been used with data?"""
    state = ClusterState(saved.get(STATE_FLAG) or ClusterState.NEW.value)
    return state is state.without_founding
