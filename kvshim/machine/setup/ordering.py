"""Keeps the members' settings in order: a fetch never goes backwards, and a change starts from the
newest ones.
"""

from collections.abc import Collection, Mapping
from pathlib import Path

from kvshim.backup.destination.destinations import DestinationError
from kvshim.base.advice import Step
from kvshim.base.errors import KvshimError
from kvshim.base.text import shell
from kvshim.cluster.membership.setup_messages import SetupReply, SetupRequest
from kvshim.config.backup_url import BackupUrl
from kvshim.config.managed_files import FETCHED_FLAGS, KEY_FLAG, MANAGED_FILES
from kvshim.config.settings_version import VERSION_FILE, SettingsOrder, SettingsVersion
from kvshim.machine.dialog import Dialog
from kvshim.machine.services.service_user import is_unused
from kvshim.machine.setup.choices import require_share
from kvshim.machine.setup.fetching import adopt, fetch, fetch_from_all, peer_addresses
from kvshim.machine.setup.plan import SetupPlan


def fetch_into(dialog: Dialog, plan: SetupPlan, address: str, *, overwrites: bool) -> None:
    """Plan to take a member's settings, unless they may be older. Raises `KvshimError`."""
    data_dir = plan.config.data_dir
    reply = fetch(data_dir, [address], SetupRequest())
    _adopt(plan, reply)
    if _may_be_older(reply) and not overwrites:
        if plan.shared_changes:
            raise _conflict(data_dir, address, _order(reply))
        plan.fetched_version = None
    _require_new_share(dialog, plan, address)


def fetch_again(plan: SetupPlan, reply: SetupReply) -> None:
    """For a member that joins again: plan to take the settings, unless they may be older."""
    if _may_be_older(reply):
        plan.settings |= {flag: plan.saved.get(flag, "") for flag in FETCHED_FLAGS}
    else:
        _adopt(plan, reply)


def other_members(plan: SetupPlan) -> dict[str, SetupReply]:
    """By address, the settings of those that answer, with the most changed first."""
    data_dir = plan.config.data_dir
    replies = fetch_from_all(data_dir, peer_addresses(data_dir)[1])
    return dict(sorted(replies.items(), key=lambda each: -len(each[1].changes)))


def missed_changes(
    dialog: Dialog, saved: Mapping[str, str], others: Mapping[str, SetupReply]
) -> tuple[str, SetupPlan] | None:
    """The address of a member that is ahead, and the plan that takes its settings."""
    for address, reply in others.items():
        order = _order(reply)
        if not reply.changes or order in (SettingsOrder.SAME, SettingsOrder.AHEAD):
            continue
        plan = _taking(saved, reply)
        if order is SettingsOrder.BEHIND or not plan.shared_changes:
            _require_new_share(dialog, plan, address)
            return address, plan
    return None


def require_same_backups(
    plan: SetupPlan, others: Mapping[str, SetupReply], chosen: Collection[str]
) -> None:
    """Before a change of the `chosen` flags, after which the others take all of these settings.

    Raises `KvshimError` if one of them would so lose a destination or a key that may be newer.
    """
    for address, reply in others.items():
        if _order(reply) is SettingsOrder.AHEAD:
            continue
        taking = _taking(plan.saved, reply)
        differs = {
            "backup-to": "backup-to" in taking.changed,
            KEY_FLAG: KEY_FLAG in taking.changed or MANAGED_FILES[KEY_FLAG] in taking.files,
        }
        if any(differs[flag] for flag in differs.keys() - set(chosen)):
            raise _conflict(plan.config.data_dir, address, _order(reply))


def changed_apart(plan: SetupPlan, others: Mapping[str, SetupReply]) -> KvshimError | None:
    """Why the settings of a member that has changes of its own were not fetched."""
    for address, reply in others.items():
        if _order(reply) is SettingsOrder.APART and _taking(plan.saved, reply).shared_changes:
            return _conflict(plan.config.data_dir, address, SettingsOrder.APART)
    return None


def count_change(plan: SetupPlan, retention_flags: Collection[str]) -> None:
    """Plan the next version, if there is something for other members to fetch."""
    own = SettingsVersion.read()
    if plan.shared_changes or not own.last_flags.issuperset(retention_flags):
        contents = sorted([*map(repr, plan.files.items()), *map(repr, plan.credentials.items())])
        change = "\n".join([*plan.shared_changes, *contents])
        plan.files[VERSION_FILE] = own.after(change, retention_flags).text


def _order(reply: SetupReply) -> SettingsOrder:
    return SettingsVersion.read().compared_with(SettingsVersion.of(reply.changes))


def _may_be_older(reply: SetupReply) -> bool:
    is_forward = _order(reply) in (SettingsOrder.BEHIND, SettingsOrder.SAME)
    return bool(SettingsVersion.read().changes) and not is_forward


def _adopt(plan: SetupPlan, reply: SetupReply) -> None:
    """Plan to take another member's settings.

    Without a version, this member may have set a retention after the other's earlier changes.
    """
    own, other = SettingsVersion.read(), SettingsVersion.of(reply.changes)
    adopt(plan, reply, other.flags_since(own) if own.changes else other.last_flags)


def _taking(saved: Mapping[str, str], reply: SetupReply) -> SetupPlan:
    _adopt(plan := SetupPlan(saved, dict(saved)), reply)
    return plan


def _require_new_share(dialog: Dialog, plan: SetupPlan, address: str) -> None:
    if not (url := plan.changed.get("backup-to")) or not (folder := BackupUrl(url).folder):
        return
    try:
        require_share(dialog, folder)
    except DestinationError:
        elsewhere = "on that member, pass another --backup-to to `kvshim setup`"
        steps = [
            Step("mount it, and repeat this command"),
            Step(elsewhere, condition="if this machine cannot mount it"),
        ]
        raise DestinationError(
            f"the member at {address} keeps backups in {folder}, which is not on a share that the"
            " service can use here, so nothing was changed"
        ).with_advice(steps) from None
    plan.new_folder = folder if is_unused(folder) else None


def _conflict(data_dir: Path, address: str, order: SettingsOrder) -> KvshimError:
    own_address = peer_addresses(data_dir)[0] or "THIS-MACHINE:2380"
    take, give = (shell("kvshim", "setup", "--from", x) for x in (address, own_address))
    if order is SettingsOrder.AHEAD:
        return KvshimError(
            f"the member at {address} has older settings than this one, so nothing was changed"
        ).with_advice([Step("on that member, fetch the newer ones", give)])
    finding = (
        "each has changes that the other lacks"
        if order is SettingsOrder.APART
        else "kvshim cannot tell which are newer"
    )
    steps = [
        Step("take them here", f"{take} --overwrite", condition="if its settings are right"),
        Step("take them there", f"{give} --overwrite", condition="if this member's are right"),
    ]
    return KvshimError(
        f"the settings of the member at {address} differ from this one's, and {finding}, so they"
        " were not changed"
    ).with_advice(steps)
