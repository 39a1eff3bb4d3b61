"""Why a node with `--initial-cluster-state=auto` waits, and what to do about it."""

from dataclasses import replace

from kvshim.advice.damage_steps import MOUNT_DISK
from kvshim.advice.detection import own_machine
from kvshim.advice.findings import restore_advice
from kvshim.advice.machine import Machine
from kvshim.advice.pod_steps import set_replicas
from kvshim.base.advice import Needs, Step, under
from kvshim.base.errors import KvshimError
from kvshim.config.model import ClusterState, Config
from kvshim.node.startup.auto_choice import PeerAnswers
from kvshim.node.startup.initial_members import first_name


def no_leader(peers: PeerAnswers, config: Config) -> KvshimError:
    """No single peer leads, and not all of them agree to bootstrap."""
    running = peers.running
    if not running:
        finding = "it needs a leader to join, or all members of --initial-cluster to bootstrap"
        return _waits(finding, peers, [_start_others()])
    status = _status_on(next(iter(running)).name, config)
    if len(peers.leaders) > 1:
        stop = Step("stop the members of the cluster that you no longer want")
        return _waits("several members of --initial-cluster are leaders", peers, [status, stop])
    steps = [MOUNT_DISK, status]
    # The chart has no such value.
    if peers.was_added_by_hand and not own_machine(config.data_dir).pod:
        text = "this node was added by hand, so start it once with --initial-cluster-state=existing"
        steps.insert(1, Step(text))
    elif any(info.leader_id for info in running.values()):
        steps.insert(1, Step("list the leader's URL in --initial-cluster, and make it reachable"))
    return _waits("no member of --initial-cluster is a leader that can add it", peers, steps)


def not_admitted(leader: str, reason: str, config: Config) -> KvshimError:
    """The leader has refused this node, or has not answered."""
    check = Step("check that this node's peer URL leads to it; DNS may take a minute to follow")
    error = KvshimError(f"this node is waiting: the leader, {leader}, has not added it: {reason}")
    return error.with_advice([check, _status_on(leader, config)])


def may_not_found(reason: str, config: Config) -> KvshimError:
    """All members are empty, but there may have been a cluster."""
    here, first = own_machine(config.data_dir), first_name(config)
    if config.name != first:  # each restore makes a cluster of its own
        steps = [_status_on(first, config)]
    elif config.backup is None:
        steps = [MOUNT_DISK, Step("find a backup or a snapshot for kvshim restore on this member")]
    else:
        steps = restore_advice(config, has_files=True)
        start = replace(here.start(), text="start the node; the others join by themselves")
        steps += under(steps[-1].condition, [start])
    if config.initial_cluster_state is ClusterState.AUTO:
        own = [Step("give all members an empty backup destination of their own"), _restart(here)]
        steps = [*under("if those backups belong to another cluster", own), *steps]
    return _all_empty(reason, steps, here)


def backups_unreadable(reason: str, config: Config) -> KvshimError:
    """All members are empty, and a restore would fail as this node's look has."""
    here = own_machine(config.data_dir)
    repair = Step("create or mount that folder or bucket, or correct its URL and credentials")
    return _all_empty(reason, [repair, *under("if you changed a setting", [_restart(here)])], here)


def own_cluster_missing(cluster_id: int, peers: PeerAnswers, config: Config) -> KvshimError:
    """This node has joined, and its cluster went away before it sent any data."""
    here = own_machine(config.data_dir)
    again = [here.stop(), here.move_data_aside(), here.start()]
    steps = [_start_others(), *under("if that cluster is gone, or has removed this node", again)]
    finding = f"it has joined cluster {cluster_id:x} and has no data yet, but no member lists it"
    return _waits(finding, peers, steps)


def others_not_empty(peers: PeerAnswers) -> KvshimError:
    """Imported data would make a second cluster beside any other data."""
    empty = Step(
        "stop each other member that has data, and start it on an empty data directory",
        condition="if the imported data is to replace theirs",
        loses="what only those members have",
    )
    finding = "its imported data starts a new cluster once all other members run without data"
    return _waits(finding, peers, [_start_others(), empty])


def old_cluster_runs(peers: PeerAnswers, config: Config) -> KvshimError:
    """Restored or imported data would make a second cluster beside a running member."""
    here = own_machine(config.data_dir)
    stops = [here.other(peer.name).stop() for peer in peers.running]
    stops.append(Step("start the other members again only on empty data directories"))
    steps = [
        *under("if this node's data is to replace theirs", stops),
        *under("if you keep their data", [here.stop(), here.move_data_aside(), here.start()]),
    ]
    return _waits("its restored or imported data would start a second cluster", peers, steps)


def others_may_be_starting(peers: PeerAnswers, seconds: float) -> KvshimError:
    """Restored or imported data, beside members that are silent."""
    finding = f"it gives the other members {seconds:g} s to answer before it starts a new cluster"
    return _waits(finding, peers, [Step("start the other members only on empty data directories")])


def _all_empty(reason: str, steps: list[Step], here: Machine) -> KvshimError:
    how = "start all members once with --initial-cluster-state=new"
    if here.pod:
        how = (
            "set the chart's initialClusterState to new, delete the pods, wait until they are ready"
        )
        steps = [set_replicas("N"), *steps]
    empty = Step(
        f"{how}, and then set it back",
        condition="if you want an empty cluster",
        loses="all data of the old cluster, including its users",
    )
    finding = f"this node is waiting: no member of --initial-cluster has data, but {reason}"
    return KvshimError(finding).with_advice([*steps, empty])


def _restart(here: Machine) -> Step:
    """A StatefulSet does not update its pods while none is ready."""
    return Step("delete all pods" if here.pod else "restart the members")


def _start_others() -> Step:
    return Step("start the other members with the same --initial-cluster, and check their logs")


def _status_on(name: str, config: Config) -> Step:
    there = own_machine(config.data_dir).other(name)
    text = "check the cluster, and follow the advice"
    return Step(text, there.kvshim("status"), there, needs=Needs.RUNNING_NODE)


def _waits(finding: str, peers: PeerAnswers, steps: list[Step]) -> KvshimError:
    states = "; ".join(f"{name}: {state}" for name, state in peers.states().items())
    states = states or "no other member is listed"
    return KvshimError(f"this node is waiting: {finding} ({states})").with_advice(steps)
