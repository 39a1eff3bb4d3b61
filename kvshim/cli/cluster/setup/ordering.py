"""Keeps the members' settings in order: a fetch never goes backwards, and a change starts from the
newest ones (ADR 0072).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path

from kvshim.base.advice import Step
from kvshim.base.errors import KvshimError
from kvshim.base.text import shell
from kvshim.cli.backup_source import folder_of
from kvshim.cli.cluster.setup.choices import require_share
from kvshim.cli.cluster.setup.fetching import adopt, fetch, fetch_from_all, peer_addresses
from kvshim.cli.cluster.setup.plan import SetupPlan
from kvshim.cluster.membership.setup_messages import SetupReply, SetupRequest
from kvshim.config.settings_version import VERSION_FILE, SettingsOrder, SettingsVersion


def fetch_into(plan: SetupPlan, address: str, *, overwrites: bool) -> None:
    """Plan to take a member's settings, unless they may be older. Raises `KvshimError`."""
    data_dir, own = plan.config.data_dir, SettingsVersion.read()
    reply = fetch(data_dir, [address], SetupRequest())
    _adopt(plan, reply, own)
    order = own.compared_with(SettingsVersion.of(reply.changes))
    is_forward = not own.changes or order in (SettingsOrder.BEHIND, SettingsOrder.SAME)
    if not is_forward and not overwrites:
        if plan.shared_changes:
            raise _conflict(data_dir, address, order)
        plan.fetched_version = None
    _require_new_share(plan)


def missed_changes(saved: Mapping[str, str], *, is_changing: bool) -> tuple[str, SetupPlan] | None:
    """The address of a member that is ahead, and the plan that takes its settings.

    `is_changing` says whether this run is to change such settings. It then raises `KvshimError` if
    that could undo another member's change.
    """
    own, data_dir = SettingsVersion.read(), SetupPlan(saved, dict(saved)).config.data_dir
    _, others = peer_addresses(data_dir)
    replies = fetch_from_all(data_dir, others)
    for address, reply in sorted(replies.items(), key=lambda each: -len(each[1].changes)):
        order = own.compared_with(SettingsVersion.of(reply.changes))
        if not reply.changes or order in (SettingsOrder.SAME, SettingsOrder.AHEAD):
            continue
        _adopt(plan := SetupPlan(saved, dict(saved)), reply, own)
        if order is SettingsOrder.BEHIND or not plan.shared_changes:
            _require_new_share(plan)
            return address, plan
        if is_changing:
            raise _conflict(data_dir, address, order)
    return None


def count_change(plan: SetupPlan, retention_flags: Collection[str]) -> None:
    """Plan the next version, if there is something for other members to fetch."""
    own = SettingsVersion.read()
    is_first_choice = not own.flags_since(SettingsVersion()).issuperset(retention_flags)
    if plan.shared_changes or is_first_choice:
        contents = sorted([*map(repr, plan.files.items()), *map(repr, plan.credentials.items())])
        change = "\n".join([*plan.shared_changes, *contents])
        plan.files[VERSION_FILE] = own.after(change, retention_flags).text


def _adopt(plan: SetupPlan, reply: SetupReply, own: SettingsVersion) -> None:
    adopt(plan, reply, SettingsVersion.of(reply.changes).flags_since(own))


def _require_new_share(plan: SetupPlan) -> None:
    if (url := plan.changed.get("backup-to")) and (folder := folder_of(url)):
        require_share(folder)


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
        f"the settings of the member at {address} differ from this one's, and {finding}, so nothing"
        " was changed"
    ).with_advice(steps)
