"""A guided restore: the dry run, a question, the stop, the swap and `setup`.

docs/design/machine.md has the reasons.
"""

import os
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from itertools import chain
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from kvshim.advice.machine import Machine
from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.restore.restore_plan import RestorePlan
from kvshim.backup.restore.restore_selection import BackupNotFound
from kvshim.base.advice import Step, under
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import CommandUsageError
from kvshim.base.text import shell
from kvshim.cluster.membership.detected_address import flags_name_host
from kvshim.cluster.membership.joined import Peer
from kvshim.config.managed_files import KEY_FLAG
from kvshim.config.model import SetupFor
from kvshim.config.own_host import is_own_host
from kvshim.config.service_variables import (
    is_node_of_setup,
    is_service_backup_dir,
    service_data_dir,
    service_setting,
)
from kvshim.config.url import Url, parse_url
from kvshim.inspection.scratch import scratch_dir
from kvshim.machine.backups.store_credentials import (
    StoreCredentials,
    lend,
)
from kvshim.machine.dialog import ALMOST_YES, Dialog
from kvshim.machine.facts import service_settings, unfinished
from kvshim.machine.facts.replaced_clusters import awaited_clusters, note_in
from kvshim.machine.facts.state import (
    STATE_FLAG,
    Host,
    HostState,
    can_guide_restore,
)
from kvshim.machine.facts.unfinished import Unfinished
from kvshim.machine.kubernetes.k3s.bootstrap import K3sBootstrap
from kvshim.machine.restore.restore_choice import Choice, say_plan, say_restored
from kvshim.machine.restore.restore_flags import (
    NodeFlags,
    as_sole_member,
    given_flags,
    with_backups,
    with_old_flags,
)
from kvshim.machine.restore.restore_member import make_member, new_member
from kvshim.machine.restore.restore_preview import preview_briefly, recorded
from kvshim.machine.restore.restore_questions import (
    ask_for_new_destination,
    ask_for_plan,
    check_new_destination,
)
from kvshim.machine.restore.restore_steps import (
    by_hand_lines,
    lines_after_preview,
    new_cluster_lines,
    rejoin_lines,
)
from kvshim.machine.restore.restore_tokens import RestoreTokens, awaits_rotation
from kvshim.machine.restore.way_back import way_back_lines
from kvshim.machine.root_shell import as_root, make_parent
from kvshim.machine.services import node_units, service
from kvshim.machine.services.guard import (
    ProcedureGuard,
    guarded,
    refuse_running_procedure,
    say_unfinished,
    uninterrupted,
)
from kvshim.machine.setup import refusals
from kvshim.machine.setup.options import SetupOptions
from kvshim.machine.setup.procedure import set_up
from kvshim.machine.setup.target import detected
from kvshim.recovery.offline.offline_member import RecoverError
from kvshim.recovery.offline.replacing import replacing
from kvshim.recovery.offline.restored_member import RestoredMember, require_space_for
from kvshim.recovery.offline.second_writer import (
    ALLOW_RUNNING,
    RestoreSource,
    is_sent_to,
    refuse_beside_sender,
    running_members,
)
from kvshim.store.backend.own_files import BACKUPS_NAME

IN_PLACE: Final = "--in-place"

_GITOPS: Final = (
    "If you use GitOps, correct its source first: it is applied again, even if you have suspended"
    " it since."
)
_OTHERS_BACKUPS: Final = (
    "each member has its own backups, and another may have the moment that this one lacks: check"
    " `kvshim backup list` there, and if so, restore on that machine"
)


@dataclass(frozen=True, slots=True)
class GuidedRestore:
    """The command line."""

    source: str | None
    choice: Choice
    address: Url | None
    flags: Sequence[str]
    allows_running: bool
    is_confirmed: bool

    @property
    def command(self) -> str:
        """The same restore at any later time."""
        words = (
            ["--from", service_settings.absolute("backup-to", self.source)] if self.source else []
        )
        words += self.choice.arguments()
        words += ["--address", self.address.address] if self.address else []
        words += [ALLOW_RUNNING] * self.allows_running + [IN_PLACE] * self.is_confirmed
        return shell("kvshim", "restore", *words, *(["--", *self.flags] if self.flags else []))

    @property
    def note(self) -> Unfinished:
        """Its command shows the loss and asks, since it may be run much later."""
        return Unfinished("the restore", replace(self, is_confirmed=False).command)


def is_offered(dialog: Dialog) -> bool:
    """Without `IN_PLACE`."""
    return dialog.can_ask and os.geteuid() == 0 and can_guide_restore()


def how_to_get() -> str:
    """A clause for a restore that is not offered."""
    if not can_guide_restore():
        return ""
    return f", or to restore the service, run this with sudo at a terminal, or pass {IN_PLACE}"


def run(dialog: Dialog, request: GuidedRestore, credentials: StoreCredentials) -> int:
    """Returns the exit code of `setup`. Raises `KvshimError`."""
    lend(credentials)
    data_dir = service_data_dir()
    service.check(data_dir)
    refuse_running_procedure(dialog)
    if not can_guide_restore():
        raise CommandUsageError(
            "`kvshim setup` has not made this node: stop it, and pass"
            f" {shell(f'--data-dir={data_dir}')} --replace instead of {IN_PLACE}"
        )
    node = as_sole_member(dialog, given_flags(request.flags, data_dir, starts=False))
    _refuse_other_store(node)
    with scratch_dir() as scratch:
        if is_node_of_setup():
            return _restore_node(dialog, request, node, credentials)
        return _restore_on_bare_machine(dialog, request, node, credentials, scratch)


def _restore_node(
    dialog: Dialog, request: GuidedRestore, node: NodeFlags, credentials: StoreCredentials
) -> int:
    data_dir, kind = node.config.data_dir, node.config.setup_for
    if not (source := request.source or service_setting("backup-to")):
        raise CommandUsageError("this node makes no backups: pass the ones to restore in --from")
    if (backup := node.config.backup) and backup.url != service_setting("backup-to"):
        check_new_destination(dialog, backup.url, credentials)
        _require_key_choice(node, "", replace(request.choice, key_files=()))
    peers = _recorded_peers(data_dir)
    choice = request.choice
    plan, restored = _preview(dialog, source, choice, data_dir, has_peers=bool(peers))
    tokens = RestoreTokens.before(dialog, source, choice, data_dir, plan=plan, restored=restored)
    _refuse_running(request, node, peers)
    if not request.is_confirmed:
        kept, start = data_dir / BACKUPS_NAME, node_units.start_command(kind)
        dialog.say(
            f"This stops {node_units.names(kind)} here, and moves the present data to {kept}."
        )
        way_back = f"; on each machine that you have stopped, run `{start}`" if peers else ""
        dialog.confirm("restore", f"nothing was changed{way_back}", repeats=ALMOST_YES)
    dialog.say(
        "If Ctrl-C or an error undoes this, repeat it with:", f"  {as_root(request.command)}"
    )
    with guarded(dialog) as guard:
        guard.begin(request.note)
        request = replace(request, address=request.address or _given_address(node))
        node_units.stop(guard, kind)
        node, made = _replace(guard, request, source, node, peers, tokens=tokens)
        guard.commit(unfinished.AFTER_SWAP)
        is_plain = node.texts.get(KEY_FLAG) == ""
        return _set_up(guard, node, made, credentials, no_encryption=is_plain)


def _preview(
    dialog: Dialog, source: str, choice: Choice, data_dir: Path, *, has_peers: bool
) -> tuple[RestorePlan, K3sBootstrap | None]:
    """Raises `KvshimError` if the state cannot be restored."""
    others_have_backups = has_peers and is_service_backup_dir(source)
    restored = None
    try:
        plan = run_cancellable(choice.plan(dialog, source))
        if service_settings.holds_data(data_dir):
            restored = preview_briefly(dialog, plan, data_dir)
        else:
            say_plan(dialog, plan)
    except (BackupNotFound, DestinationError) as error:
        raise error.with_advice(_OTHERS_BACKUPS if others_have_backups else error.steps) from None
    if others_have_backups and (plan.target.missing or choice.is_newest):
        dialog.say(f"Note: {_OTHERS_BACKUPS}.")
    if not choice.is_newest:
        dialog.say(_GITOPS)
    require_space_for(plan, data_dir)
    return plan, restored


def _recorded_peers(data_dir: Path) -> list[Peer]:
    """After an earlier restore, the other machines may still have the cluster before that."""
    notes = [*awaited_clusters(data_dir), note_in(data_dir)]
    ids = {urls: member_id for note in notes for member_id, urls in (note.peers or {}).items()}
    return [Peer(member_id, _host_in(urls), urls, learner=False) for urls, member_id in ids.items()]


def _host_in(urls: Sequence[str]) -> str:
    """It names a member that cannot be asked for its name, such as one that was restored."""
    return (urlsplit(urls[0]).hostname or "") if urls else ""


def _given_address(node: NodeFlags) -> Url | None:
    """That of `add-node --address`, which no setting records."""
    note = note_in(node.config.data_dir)
    given = (parse_url(url) for url in note.peer_urls if url not in note.detected_peer_urls)
    own = (url for url in given if url.tls and not url.is_local and is_own_host(url.host))
    return None if flags_name_host(node.config) else next(own, None)


def _restore_on_bare_machine(
    dialog: Dialog,
    request: GuidedRestore,
    node: NodeFlags,
    of_source: StoreCredentials,
    scratch: Path,
) -> int:
    if not request.is_confirmed:
        source, choice, plan, of_source = ask_for_plan(
            dialog, request.source, request.choice, of_source, scratch
        )
    elif request.source and node.config.backup:
        source, choice = request.source, request.choice
        _require_key_choice(node, source, choice)
        plan = run_cancellable(choice.plan(dialog, source))
    else:
        raise CommandUsageError(
            "this machine has no settings: pass the backups in --from, and end the command with"
            " `-- --backup-to=DESTINATION` for the new ones"
        )
    say_plan(dialog, plan)
    if not choice.is_newest:
        dialog.say(_GITOPS)
    restored = None
    if not (request.is_confirmed or request.allows_running):  # before the further questions
        members, restored = recorded(dialog, plan)
        _refuse_running(replace(request, source=source), node, list(map(Peer.of, members)))
        refuse_beside_sender(source, plan.family, dialog.say)
    tokens = RestoreTokens.before(
        dialog, source, choice, node.config.data_dir, plan=plan, restored=restored
    )
    if node.config.backup:
        destination, of_destination = node.config.backup.url, of_source
        check_new_destination(dialog, destination, of_destination)
    else:
        destination, of_destination = ask_for_new_destination(dialog, source, of_source)
    is_watched_later = destination == source and not request.allows_running
    if not is_watched_later and is_sent_to(destination, plan.target.history, dialog.say):
        raise RecoverError(
            f"the old cluster still sends backups to {destination}, so nothing was changed"
        ).with_advice("stop all its members, or choose another destination")
    node = with_backups(node, destination, choice.key_file)
    if not request.is_confirmed:
        dialog.confirm("restore", repeats=ALMOST_YES)
    repeated = replace(request, source=source)
    dialog.say(
        "If Ctrl-C or an error undoes this, repeat it with:", f"  {as_root(repeated.command)}"
    )
    with ExitStack() as stack:
        guard = stack.enter_context(guarded(dialog))
        guard.begin(repeated.note)
        make_parent(node.config.data_dir)
        lend(of_source)
        node, made = _replace(
            guard, replace(request, choice=choice), source, node, (), tokens=tokens
        )
        lend(of_destination)
        if not node.by_setup:
            guard.finish()
            guard.say(*by_hand_lines(node, made, starts=False, is_newest=choice.is_newest))
            return 0
        node_units.mark_unfinished(guard)
        guard.commit()
        if request.is_confirmed:
            dialog = guard
        else:  # no Kubernetes was stopped, and the questions of `setup` depend on the backup
            stack.close()
            stack.push(lambda failure, *_: say_unfinished(dialog) if failure else None)
        is_plain = not node.texts.get(KEY_FLAG) and (destination == source or request.is_confirmed)
        return _set_up(dialog, node, made, of_destination, no_encryption=is_plain)


def _require_key_choice(node: NodeFlags, source: str, choice: Choice) -> None:
    """As `setup` does in a script, for a new share or bucket."""
    url = node.texts.get("backup-to", "")
    if url != source and not (
        is_service_backup_dir(url) or choice.key_file or KEY_FLAG in node.texts
    ):
        raise CommandUsageError(
            "backups hold every Secret: end the command with --backup-key-file=FILE, or for no"
            " encryption with --backup-key-file="
        )


def _replace(
    guard: ProcedureGuard,
    request: GuidedRestore,
    source: str,
    node: NodeFlags,
    peers: Sequence[Peer],
    *,
    tokens: RestoreTokens,
) -> tuple[NodeFlags, RestoredMember]:
    """Returns the complete flags too. The swap, at the end of `replacing`, commits."""
    data_dir, choice = node.config.data_dir, request.choice
    new, backups = new_member(node, request.address), RestoreSource(source, choice.point.cluster)
    has_data = service_settings.holds_data(data_dir)
    was_previewed = has_data and is_node_of_setup()
    with (
        ExitStack() as swap,
        replacing(data_dir, guard.say, backups, allows_running=request.allows_running) as path,
    ):
        # Again, since the stopped node has sent its last changes.
        plan = run_cancellable(choice.plan(guard, source))
        made = make_member(guard, plan, path, new)
        node = with_old_flags(guard, node, made.old, made.address, starts=False)
        if not was_previewed:  # only the backup knows the members
            peers = list(map(Peer.of, made.old.members))
        _refuse_running(request, node, peers)
        if node.config.setup_for is SetupFor.K3S:
            tokens.save(guard, K3sBootstrap.of_node(path))
        say_restored(guard, plan, choice, made.rebuilt, replaces=has_data)
        swap.enter_context(uninterrupted())
        guard.commit()
    if not was_previewed:
        guard.say(*new_cluster_lines(made, is_rehearsal=False))
    elif lines := list(lines_after_preview(made)):
        guard.say(*lines)
    return node, made


def _set_up(
    dialog: Dialog,
    node: NodeFlags,
    made: RestoredMember,
    credentials: StoreCredentials,
    *,
    no_encryption: bool = False,
) -> int:
    options = SetupOptions(
        service_settings.settings_in(node.arguments()), no_encryption=no_encryption
    )
    try:
        return set_up(dialog, options, credentials)
    finally:  # the other machines are stopped, whatever has failed here
        if service_setting(STATE_FLAG):
            node = NodeFlags.of(service_settings.with_service_settings([]), as_service=True)
        # A server that joined now would accept the old token until its next restart.
        joins = () if awaits_rotation() else rejoin_lines(node, made)
        for line in chain(joins, way_back_lines(node.config)):
            dialog.say(line)


def _refuse_other_store(node: NodeFlags) -> None:
    """`setup` would refuse after the swap."""
    kind = node.config.setup_for if node.by_setup else detected()
    if kind is SetupFor.NONE:
        return
    host = Host.read(replace(node.config, setup_for=kind), service_settings.saved_settings())
    if host.state is HostState.OTHER_STORE:
        raise refusals.other_store(host, refusals.MOVE_BY_SETUP)
    if host.state is HostState.BYPASSED:
        raise refusals.bypassed(host)


def _refuse_running(request: GuidedRestore, node: NodeFlags, peers: Sequence[Peer]) -> None:
    if request.allows_running or not (running := running_members(node.config.data_dir, peers)):
        return
    stop = node_units.stop_command(node.config.setup_for)
    signs = "; ".join(f"{member.name} {member.sign}" for member in running)
    steps = [Step("stop it", stop, Machine(name=member.name)) for member in running]
    steps.append(Step("restore here", request.command))
    if any(member.is_unverified for member in running):  # as with a new CA
        join = "run `kvshim add-node` there, and the printed command here"
        joining = Step(join, condition="if you have already restored on that machine")
        steps = [joining, *under("otherwise", steps)]
    drill = Step("pass --rehearse and a new --data-dir", condition="if this is only a drill")
    raise RecoverError(f"nothing was changed, because {signs}").with_advice([*steps, drill])
