"""`kvshim recover --from-this-node`: makes a new cluster after a lost quorum or a damaged store.

The command runs on a stopped member. It prints the member's state and what may be lost, asks for
confirmation, and makes a new single-member cluster (`offline.recovery`). Without the flag it
compares the member with the others and with the backups (`kvshim.cluster.operator.newest_data`).
"""

import textwrap
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import click

from kvshim.advice.detection import own_machine
from kvshim.advice.next_steps import next_steps
from kvshim.advice.node_setup import NodeSetup
from kvshim.advice.rejoining import JoinMethod, add_others
from kvshim.advice.runners import Runner
from kvshim.base.advice import Needs, Step, printed
from kvshim.base.errors import CommandUsageError, DataLost
from kvshim.base.text import printable
from kvshim.cli.admin_options import FilePath, click_command, data_dir_option, data_dir_to_change
from kvshim.cli.backup_options import use_service_credentials
from kvshim.cli.data.backup_trial import with_tried_backups
from kvshim.cli.data.salvage_price import (
    name_losses,
    salvaged_member,
    say_access,
    say_estimate,
    say_price,
)
from kvshim.cli.output import say
from kvshim.cli.prompts import confirm
from kvshim.cluster.operator.newest_data import (
    ACCEPT_LOSS,
    AFTER_A_PAIR,
    DataComparison,
    RecoveryProcedure,
)
from kvshim.config.service_variables import (
    is_node_of_setup,
    service_data_dir,
    service_setting,
    service_variables,
)
from kvshim.machine.kubernetes.advice import added_node_lines, new_certificate_lines
from kvshim.node.outdated.ways_on import serve_own_data
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.files import Pki
from kvshim.recovery.comparison.data_survey import compare_now
from kvshim.recovery.directory.damaged_store import DamagedStore
from kvshim.recovery.directory.data_dir_facts import DataDirFacts, gather
from kvshim.recovery.directory.file_access import access_advice
from kvshim.recovery.directory.local_data import LocalData
from kvshim.recovery.directory.recovery_plan import RecoveryPlan
from kvshim.recovery.directory.start_check import recover_command
from kvshim.recovery.offline.offline_member import OfflineMember, RecoverError
from kvshim.recovery.offline.recovery import accept_lost_wal, finish, recover, why_new_ca
from kvshim.recovery.offline.recovery_checks import (
    inspect_member,
    is_sole_member,
    refuse_if_behind,
    refuse_if_damaged,
)
from kvshim.recovery.offline.second_writer import (
    ALLOW_RUNNING,
    signs_of_life,
    signs_of_members,
    still_running,
)
from kvshim.store.backend.datadir import RAFT_NAME, DataDir, InUse
from kvshim.store.backend.member_file import MEMBER_NAME, read_member
from kvshim.store.backend.own_files import BACKUPS_NAME, ETCD_FOLDER
from kvshim.store.salvage.report import Report
from raft.paths import exists


@dataclass(frozen=True, slots=True)
class _Options:
    """The options of --from-this-node."""

    backup_dir: Path | None
    new_ca: bool
    accepts_loss: bool
    allows_running: bool
    yes: bool


@click_command("recover")
@click.option(
    "--from-this-node", is_flag=True, help="Create the new cluster from this node's data."
)
@data_dir_option
@click.option(
    "--backup-dir",
    type=FilePath(),
    metavar="DIR",
    help="Directory for a copy of the data before recovery. Default: <data-dir>/backups.",
)
@click.option(
    "--new-ca",
    is_flag=True,
    help="Create a new CA. Use this if the lost voters, which hold the old CA's key, may be"
    " compromised.",
)
@click.option(
    ACCEPT_LOSS,
    is_flag=True,
    help="Recover even if the store is damaged, newer data exists, or the cluster still runs.",
)
@click.option(
    ALLOW_RUNNING,
    is_flag=True,
    help="Recover even if the cluster may still be running, but not if newer data exists.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def run(
    *,
    from_this_node: bool,
    data_dir: Path,
    backup_dir: Path | None,
    new_ca: bool,
    accept_data_loss: bool,
    allow_running: bool,
    yes: bool,
) -> None:
    """Create a new single-member cluster from this node, after quorum is permanently lost or a
    single node's store is damaged.

    Without --from-this-node, only compare this node, the members that answer and the backups, and
    show what each would lose, with its command.

    A damaged store is rebuilt from its readable rows. The command first lists the keys that this
    loses.

    If a majority of the voters can still be started, start them instead. Stop this node first. An
    interrupted recovery can safely be run again.
    """
    if not from_this_node and (yes or new_ca or backup_dir or accept_data_loss or allow_running):
        raise CommandUsageError(
            "--yes, --new-ca, --backup-dir, --allow-running and --accept-data-loss apply only to"
            " kvshim recover --from-this-node"
        )
    data_dir = data_dir_to_change(data_dir)
    if not any(exists(data_dir / name) for name in (RAFT_NAME, MEMBER_NAME, ETCD_FOLDER)):
        raise RecoverError(
            f"{data_dir} contains no kvshim data: check --data-dir, and that its disk is mounted"
            f"{_if_service_lost(data_dir)}"
        )
    use_service_credentials(data_dir)
    options = _Options(backup_dir, new_ca, accept_data_loss, allow_running or accept_data_loss, yes)
    with access_advice(data_dir), closing(_open_stopped(data_dir)) as directory:
        facts = gather(directory)
        if (plan := facts.committed_plan) is not None:
            _resume(directory, plan, finishes=from_this_node)
            return
        found, local = inspect_member(directory, facts)
        compared = _compare(
            local, tries_backups=not accept_data_loss or isinstance(found, DataLost)
        )
        folder = str(backup_dir.absolute()) if backup_dir else ""
        procedure = RecoveryProcedure(compared, new_ca, folder)
        if not from_this_node:
            _show(facts, found, procedure, local.damaged)
            return
        if isinstance(found, DataLost):
            raise RecoverError(found.finding).with_advice(procedure.refusal_advice(found))
        keeps_cluster = is_sole_member(facts, found) and not new_ca and not local.damaged
        signs = _check(local, procedure, options, keeps_cluster=keeps_cluster)
        if keeps_cluster:
            _recover_sole_member(directory, facts, found, yes=yes)
            return
        ca = why_new_ca(Pki.of(data_dir), requested=new_ca) if found.has_own_ca else ""
        show_plan = partial(_show_plan, facts, found, compared, ca, signs)
        plan = _make_cluster(directory, found, local.damaged, options, show_plan)
    name_losses(plan)
    if compared.is_pair or found.has_tie_breaker:
        say(*AFTER_A_PAIR)
    _print_next_steps(
        data_dir, has_own_ca=found.has_own_ca, others=[each.name for each in found.others]
    )
    if ca:
        _print_client_steps(data_dir)


def _check(
    local: LocalData, procedure: RecoveryProcedure, options: _Options, *, keeps_cluster: bool
) -> list[str]:
    """Refuse a loss that was not accepted. Returns the signs of life that were overridden."""
    if not options.accepts_loss:
        refuse_if_damaged(local, procedure)
    signs = [] if keeps_cluster else _signs(local, procedure, options)
    if not options.accepts_loss:
        refuse_if_behind(procedure)
    for clause in procedure.data.unchecked:
        say(f"Warning: {clause}.")
    return signs


def _make_cluster(
    directory: DataDir,
    found: OfflineMember,
    damaged: DamagedStore | None,
    options: _Options,
    show_plan: Callable[[], None],
) -> RecoveryPlan:
    """Show the plan with what a damaged store loses, ask, and make the new cluster."""
    backups = options.backup_dir or directory.path / BACKUPS_NAME
    salvage = salvaged_member(directory, found, damaged, backups) if damaged else nullcontext()
    with salvage as draft:
        show_plan()
        if draft:
            say_price(draft.report, draft.losses())
        if not options.yes:
            confirm()
        if draft:
            say_access(draft, own_machine(directory.path, NodeSetup.recorded(directory.path)))
        return recover(
            directory, found, backups, _print_wrapped, new_ca=options.new_ca, salvaged=draft
        )


def _compare(local: LocalData, *, tries_backups: bool) -> DataComparison:
    setup = NodeSetup.recorded(local.path)
    compared = compare_now(local, setup)
    return with_tried_backups(compared, setup) if tries_backups else compared


def _signs(local: LocalData, procedure: RecoveryProcedure, options: _Options) -> list[str]:
    """The signs of life that the operator has overridden. Raises `RecoverError` for others."""
    if options.allows_running and options.yes:  # nobody would act on what the backups show
        return list(signs_of_members(local, procedure.data))
    signs = signs_of_life(local, procedure.data, say)
    if signs and not options.allows_running:
        raise still_running(signs, procedure.data, procedure.advice())
    return signs


def _show_plan(
    facts: DataDirFacts,
    found: OfflineMember,
    compared: DataComparison,
    why_ca: str,
    signs: Sequence[str],
) -> None:
    for line in (
        *_description(found, compared),
        *_consequences(found, why_ca),
        *_loss_lines(facts),
    ):
        _print_wrapped(line)
    if compared.own and compared.ahead_of(compared.own):
        say("Warning: newer data exists.", *RecoveryProcedure(compared).lines())
    elif len(compared.candidates) > 1 and any(each.damage for each in compared.candidates):
        say(
            "Warning: other data exists, which may be intact.", *RecoveryProcedure(compared).lines()
        )
    _warn_of_life(signs)


def _warn_of_life(signs: Iterable[str]) -> None:
    if clauses := "; ".join(signs):
        say(
            f"Warning: {clauses}. Stop all old members before you make a new cluster, or two"
            " clusters may accept writes (split brain)."
        )


def _if_service_lost(data_dir: Path) -> str:
    """Advice for the service's empty directory. Only its settings are left to name the backups."""
    if not service_variables() or data_dir.resolve() != service_data_dir().resolve():
        return ""
    advice = (
        ". If the data is lost, replace this member with kvshim add-node --replace NAME on a voter"
    )
    if not (url := service_setting("backup-to")):
        return advice
    if is_node_of_setup():
        return f"{advice}. If no other member is left, run `kvshim restore`"
    setup = NodeSetup(url, service_setting("backup-key-file"))
    here = own_machine(data_dir, setup)
    restore = here.kvshim("restore", *setup.restore_options(data_dir, ()))
    return f"{advice}. If no other member is left, run `{restore}`"


def _resume(directory: DataDir, plan: RecoveryPlan, *, finishes: bool) -> None:
    if not finishes:
        say(f"A recovery was interrupted here. To finish it: {recover_command(directory.path)}")
        return
    say("Resuming an interrupted recovery; the new cluster is already committed.")
    finish(directory, plan, _print_wrapped)
    name_losses(plan)
    _print_next_steps(directory.path, has_own_ca=Pki.of(directory.path).exists())
    if plan.new_ca:
        _print_client_steps(directory.path)


def _show(
    facts: DataDirFacts,
    found: OfflineMember | DataLost,
    procedure: RecoveryProcedure,
    damaged: DamagedStore | None,
) -> None:
    compared = procedure.data
    if isinstance(found, DataLost):
        say(f"Found: {found}.")
    else:
        for line in (*_description(found, compared), *_loss_lines(facts)):
            _print_wrapped(line)
    if damaged and isinstance(damaged.estimate, Report):
        say(f"Found: {damaged.finding}.")
        say_estimate(damaged.estimate)
    if compared.candidates:
        say("Candidates:", *procedure.lines())
    _warn_of_life(compared.signs_of_life.values())
    if compared.unreachable:
        say("Nothing was changed. Compare this output with that of the other surviving members.")
    say("Advice:", *printed(procedure.advice()))
    if alternatives := procedure.alternatives():
        say("Only if the advised data is unusable:", *printed(alternatives))
    if isinstance(found, DataLost):
        raise RecoverError("this node's own data cannot be recovered; nothing was changed")
    if damaged:
        raise RecoverError("this node's store is damaged; nothing was changed")


def _recover_sole_member(
    directory: DataDir, facts: DataDirFacts, found: OfflineMember, *, yes: bool
) -> None:
    """Accept the loss of the newest writes, if the WAL is missing. There is no majority to lose."""
    say(f"This node is the only member of the cluster {found.cluster_id:x}.")
    if facts.lost_wal is None and (note := read_member(directory.path)) and note.wait.kind:
        raise RecoverError(
            f"there is nothing to recover, but the node waits: {note.wait.finding}"
        ).with_advice([serve_own_data(own_machine(directory.path))])
    if facts.lost_wal is None:
        say("There is nothing to recover. Start it.")
        return
    for line in _loss_lines(facts):
        _print_wrapped(line)
    if not yes:
        confirm()
    accept_lost_wal(directory)
    say("The remaining data is consistent. Start the node.")


def _loss_lines(facts: DataDirFacts) -> Iterator[str]:
    if facts.log is not None and facts.log.fork is not None:
        yield (
            f"This node has recorded a fork: {facts.log.fork.reason}. Each history may have writes"
            " that the other lacks, so the longer log need not be the right one."
        )
    if (move := facts.member_file.log_move).id:
        yield (
            f"Warning: kvshim move was moving the log to {move.address}, and may have"
            " completed. If you continue, all later writes to that database are lost. If the"
            " database can be brought back, do that and start the members instead: then nothing is"
            " lost."
        )
    if facts.lost_wal is not None:
        yield (
            f"{facts.lost_wal.name} is missing, although the node was not stopped cleanly. If you"
            " continue, the most recent writes, which it held, are permanently lost. Nothing is"
            " lost if another program, such as sqlite3, has since opened the database and closed"
            " it cleanly."
        )


def _open_stopped(data_dir: Path) -> DataDir:
    try:
        return DataDir.open(data_dir)
    except InUse as error:
        here = own_machine(data_dir)
        text = "check that the node's status does not tell you to keep it running"
        check = Step(text, here.kvshim("status"), here, needs=Needs.RUNNING_NODE)
        stop = Step("stop the node, and run this command again")
        raise RecoverError(str(error)).with_advice([check, stop]) from None


def _description(found: OfflineMember, compared: DataComparison) -> Iterator[str]:
    own = found.member
    role = "standby (learner)" if own.learner else "voter"
    yield f"Found: member {_named(own)}, {role}, of the cluster {found.cluster_id:x}."
    yield (f"  Its log ends at entry {found.last_index} of term {found.last_term}.")
    yield (
        f"  Its store has applied entries up to {found.applied_index}, revision {found.revision};"
        f" entries up to {found.committed_index} are known to be committed."
    )
    if found.damage:
        yield f"  {found.damage}."
        yield f"  Acknowledged writes after entry {found.last_index} may be lost."
    if found.others:
        yield "  The other members:"
    for other in found.others:
        state = "MAY BE RUNNING" if other.id in compared.signs_of_life else "no answer"
        if other.name in compared.empty:
            state = "running without data"
        kind = "learner" if other.learner else "voter"
        yield (f"    {_named(other)}, {kind}, {','.join(other.peer_urls) or 'no address'}: {state}")


def _consequences(found: OfflineMember, why_ca: str) -> Iterator[str]:
    """The consequences of recovering from this member alone."""
    yield ""
    if found.others:
        yield "What may be lost:"
        yield (
            "  - Writes that the other members acknowledged but never replicated to this node."
            " Their number is unknown."
        )
        if found.member.learner:
            yield "  - This node is a standby, so it may lack more writes than a voter would."
    yield from _uncertain(found)
    yield "What will be done:"
    yield "  - The current data is saved as a backup."
    if found.others:
        yield (
            "  - This node becomes the only member of a new cluster with a new ID. The other"
            " members are rejected until they rejoin. Join tokens are revoked."
        )
    else:
        yield "  - The cluster gets a new ID. Join tokens are revoked."
    yield (
        "  - The revision is raised and all earlier ones are compacted, so that none is used"
        " twice. Watchers must list again."
    )
    if why_ca:
        yield (f"  - A new CA is created, {why_ca}. Clients of --client-tls need new certificates.")
    if found.others:
        yield (
            "Never restart the other members with their old data: a majority of them would run the"
            " old cluster alongside this one (split brain)."
        )


def _uncertain(found: OfflineMember) -> Iterator[str]:
    if count := found.uncertain_entries:
        yield "What is kept, although it may not have been committed:"
        yield (
            f"  - The last {count} entries of the log are kept. They may have been"
            " acknowledged, or clients may have been told that they timed out."
        )


def _print_next_steps(
    data_dir: Path, *, has_own_ca: bool, others: Sequence[str] | None = None
) -> None:
    """`others` are the names of the old cluster's other members, if they are known."""
    say("")
    here = own_machine(data_dir, NodeSetup.recorded(data_dir))
    rules_out_kubeadm = has_own_ca and here.runner is not Runner.KUBEADM
    first = next_steps(here, others or (), rules_out_kubeadm=rules_out_kubeadm)
    if first.lines:
        say(*first.lines)
    if first.is_complete:
        return
    say(
        "Start this node with its usual flags and --initial-cluster-state=existing, so that it",
        "never creates an empty cluster if its disk is not mounted. --initial-cluster is ignored.",
    )
    if others is not None and not others:
        say(*printed([here.start()]))
    elif has_own_ca:
        say(
            *printed([here.start(), *add_others(here, JoinMethod.BY_TOKEN)]),
            *added_node_lines(data_dir),
        )
    else:
        say(*printed([here.start(), *add_others(here, JoinMethod.BY_FLAGS)]))


def _print_client_steps(data_dir: Path) -> None:
    say("With --client-tls, each client needs a new certificate.", *new_certificate_lines(data_dir))


def _print_wrapped(line: str) -> None:
    """Print a wrapped line, with its own indentation."""
    indent = " " * (len(line) - len(line.lstrip(" -")))
    wrapped = textwrap.wrap(printable(line), 96, subsequent_indent=indent, break_on_hyphens=False)
    say(*wrapped)


def _named(member: Member) -> str:
    return f"{member.id:x} ({member.name})" if member.name else f"{member.id:x}"
