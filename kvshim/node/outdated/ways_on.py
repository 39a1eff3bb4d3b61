"""What the operator can do about a node that waits because its data is outdated."""

from dataclasses import replace
from pathlib import Path

from kvshim.advice.damage_steps import MOUNT_DISK
from kvshim.advice.machine import Machine
from kvshim.advice.node_setup import NodeSetup
from kvshim.base.advice import Needs, Step, under
from kvshim.cluster.operator.newest_data import Candidate, Origin
from kvshim.store.backend.member_file import MemberNote, WaitNote, WaitReason, read_member


def ways_on(proof: WaitNote, here: Machine, setup: NodeSetup) -> list[Step]:
    """Each way to end the wait. The one that gives up the newer data comes last."""
    ask = [here.stop(), Step("run `kvshim status --all` on one of them, and follow its steps")]
    match proof.kind:
        case WaitReason.EMPTY:
            return [
                MOUNT_DISK,
                *under("if other members still have the data", ask),
                *_restores(proof, here, setup, "any writes that the backups lack"),
                _serve(here, "if you want an empty cluster", "the old cluster's keys and users"),
            ]
        case WaitReason.BEHIND_BACKUPS:
            put_back = [here.stop(), Step("put that disk back"), here.start()]
            return [
                *under("if this machine is a copy of one that still runs", [here.stop()]),
                *under("if the node's current disk still exists", put_back),
                *under("if its cluster runs on other machines", ask),
                *_restores(proof, here, setup, "the writes that only this node has"),
                serve_own_data(here),
            ]
        case _:
            loses = "any writes that only this cluster has"
            join = Step("add this machine to that cluster again", loses=loses)
            rejoin = [here.stop(), here.move_data_aside(), join]
            stop = Step("stop the nodes of the new cluster")
            serve = _serve(here, "", "the writes that only the new cluster has")
            return [
                *under("if you keep the new cluster", rejoin),
                *under("if you keep this cluster", [stop, serve]),
            ]


def serve_own_data(here: Machine) -> Step:
    """For a node whose backups are newer."""
    return _serve(here, "if you want this node's own data", "the writes that only the backups have")


def _restores(proof: WaitNote, here: Machine, setup: NodeSetup, loses: str) -> list[Step]:
    data_dir, steps = Path(here.data_dir), []
    peer_urls = (read_member(data_dir) or MemberNote()).peer_urls
    options = replace(setup, backup_to=proof.backup_to).restore_options(data_dir, peer_urls)
    for label, moment in proof.restorable.items():
        source = [*options, "--cluster", label]
        backups = Candidate(Origin.BACKUPS, "those backups", None, here, source=source)
        condition = f"if only the backups of cluster {label} are left, which end at {moment}"
        steps += under(condition, backups.steps(loses))
    return steps


def _serve(here: Machine, condition: str, loses: str) -> Step:
    command = here.kvshim("serve-anyway")
    return Step("end the wait", command, here, condition, loses, Needs.RUNNING_NODE)
