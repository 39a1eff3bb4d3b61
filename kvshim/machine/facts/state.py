"""The state of this machine, from its service, its data and its distribution."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Final, Self

from kvshim.config.model import ClusterState, Config, SetupFor
from kvshim.config.service_variables import is_node_of_setup, service_data_dir, service_setting
from kvshim.machine.facts import service_settings, service_state
from kvshim.machine.facts.replaced_clusters import note_in
from kvshim.machine.kubernetes import distributions
from kvshim.machine.kubernetes.distribution import DistributionSettings, UsedStore
from kvshim.machine.kubernetes.microk8s.settings import MicroK8sSettings
from kvshim.pki.client_paths import ClientFiles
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
    """Data that no service has served: of an interrupted setup or join, a restore or a move."""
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
    began: Began

    @classmethod
    def read(cls, config: Config, saved: Mapping[str, str]) -> Self:
        """For a node with these settings; `saved` are the service's. Raises `KvshimError`."""
        found, data_dir = distributions.read(config.setup_for), config.data_dir
        # An import counts only once the distribution has been switched to it.
        is_import = found.awaits_certificate and service_settings.holds_unserved_import(data_dir)
        has_data = is_import or service_settings.holds_data(data_dir)
        note = read_member(data_dir) if has_data else None
        began = Began.IMPORTED if is_import else note.began if note else Began.UNKNOWN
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
            is_moving = began is Began.IMPORTED and found.awaits_certificate
            has_served = STATE_FLAG in saved or service_state.is_enabled()
            has_served |= found.has_run and not is_moving
            state = HostState.NODE if has_served else HostState.UNSERVED
        else:
            is_lost = has_used_kvshim or forbids_new_cluster(saved)
            state = HostState.DATA_LOST if is_lost else HostState.FRESH
        return cls(state, data_dir, found, uses_kvshim, has_used_kvshim, began)

    @property
    def has_data(self) -> bool:
        return self.state in (HostState.UNSERVED, HostState.NODE, HostState.BYPASSED)

    @property
    def begins_cluster(self) -> bool:
        """Would `kvshim setup` found a cluster here, or finish founding one?"""
        is_first = self.began is Began.FOUNDED or self.is_switched_to_import
        return not self.has_data or (self.state is HostState.UNSERVED and is_first)

    @property
    def is_switched_to_import(self) -> bool:
        """Has a move reached the point at which the distribution waits for `kvshim setup`?"""
        return self.began is Began.IMPORTED and self.kubernetes.awaits_certificate

    @property
    def awaits_microk8s_join(self) -> bool:
        """Does MicroK8s run alone on its Dqlite, as it does until `microk8s join`?"""
        found = self.kubernetes
        is_alone = isinstance(found, MicroK8sSettings) and not exists(found.cluster_lock)
        return is_alone and found.store is UsedStore.OWN


def forbids_new_cluster(saved: Mapping[str, str]) -> bool:
    """Have the service's settings been used with data?"""
    state = ClusterState(saved.get(STATE_FLAG) or ClusterState.NEW.value)
    return state is state.without_founding


def can_guide_restore() -> bool:
    """Does `kvshim restore` work without --data-dir here?"""
    return service_state.has_systemd() and (is_node_of_setup() or _is_bare())


def _is_bare() -> bool:
    """An interrupted restore may have left its data."""
    if service_setting(STATE_FLAG) or service_state.is_enabled():
        return False
    data_dir = service_data_dir()
    return not service_settings.holds_data(data_dir) or note_in(data_dir).began is Began.RESTORED
