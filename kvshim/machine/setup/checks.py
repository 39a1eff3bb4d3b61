"""Tries what `kvshim setup` has made, through the running node, and gives the verdict."""

import time
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from typing import Final

from kvshim.admin.calls import BACKUP_NOW, NOTIFY_TEST, BackupNowRequest, Empty
from kvshim.admin.status import NodeStatus
from kvshim.admin.status_codes import LINK_CODES, StatusCode, as_printed
from kvshim.base.advice import STEP_PREFIX
from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.role_steps import MemberRole
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.config.model import Config
from kvshim.machine.backups.slow_destination import NODE_SECONDS_MAX, waiting_for_node
from kvshim.machine.dialog import Dialog
from kvshim.machine.facts.causes import with_host_causes
from kvshim.machine.facts.local_node import ask_node, node_at
from kvshim.machine.facts.verdict import CANNOT_WRITE, NEEDS_ATTENTION, verdict_lines
from kvshim.machine.kubernetes.sources import StoreEndpoint
from kvshim.notifications.delivery import SEND_SECONDS_MAX

DATA_SECONDS_MAX: Final = 300.0
"""For a new member to receive the store."""

SETTLE_SECONDS_MAX: Final = 20.0
"""For a new member to get its vote, and for the warnings about its arrival to end."""

POLL_SECONDS: Final = 0.5

_UNTIL_ALL_HAVE_FETCHED: Final = (StatusCode.BACKUP_KEYS_DIFFER, StatusCode.BACKUP_PARTIAL)
_BLOCKED_CONNECTIONS: Final = (StatusCode.ONE_WAY, StatusCode.PEER_TLS, *LINK_CODES)


def wait_for_data(dialog: Dialog, config: Config) -> NodeStatus:
    """The node's status, once it has the cluster's data or needs none. Raises `AdminError`."""

    def has_data(status: NodeStatus) -> bool:
        return status.health.can_write and (status.view.applied_index > 0 or _is_spare(status))

    said: set[str] = set()

    def has_data_or_says_why(status: NodeStatus) -> bool:
        for cause in as_printed(status.health.causes):
            if cause.code in _BLOCKED_CONNECTIONS and cause.code not in said:
                said.add(cause.code)
                dialog.say(
                    f"Warning: {cause.text_with_code}",
                    *(STEP_PREFIX + line for line in cause.advice_lines),
                )
        return has_data(status)

    status = _wait(config, has_data, SETTLE_SECONDS_MAX)
    if status.health.can_read and not status.view.applied_index:
        dialog.say("Waiting for this node to receive the cluster's data.")
        return _wait(config, has_data_or_says_why, DATA_SECONDS_MAX)
    return status


def refusal_of(client: StoreEndpoint | None) -> Iterator[str]:
    """Read as the API server will."""
    if client is not None and (reason := _why_refused(client)):
        yield f"a read with the API server's certificate failed: {reason}"


def failures(dialog: Dialog, config: Config, status: NodeStatus) -> Iterator[str]:
    """Make a backup, and send a message. Says what has worked."""
    if config.backup is not None and not _is_spare(status):
        try:
            with waiting_for_node(dialog):
                done = node_at(config.data_dir, NODE_SECONDS_MAX).call(
                    BACKUP_NOW, BackupNowRequest()
                )
        except AdminError as error:
            yield f"no backup can be made: {error}"
        else:
            if done.verified:
                encrypted = "an encrypted" if config.backup.key_file else "a"
                dialog.say(f"Sent {encrypted} backup to {done.url}, and verified it.")
            else:
                yield f"the backup in {done.url} is not verified: {done.reason}"
    if config.notify is not None:
        tried = node_at(config.data_dir, 2 * SEND_SECONDS_MAX).call(NOTIFY_TEST, Empty())
        if tried.done:
            dialog.say(*tried.done)
        for failure in tried.failures:
            yield (
                f"{failure}; correct that URL in its file, or pass another file with --notify-file"
                " or --heartbeat-url-file"
            )


def verdict(
    dialog: Dialog,
    config: Config,
    expected: Collection[StatusCode],
    *,
    has_failed: bool,
    awaits_others: bool,
) -> int:
    """Print the line of `kvshim status --check`, and return the exit code.

    The printed next step ends the machine's `expected` warnings, so they are left out.
    """
    patience = 0.0 if has_failed or awaits_others else SETTLE_SECONDS_MAX
    status = with_host_causes(_wait(config, _has_settled, patience), config.data_dir, expected)
    if any(cause.code in _UNTIL_ALL_HAVE_FETCHED for cause in status.health.causes):
        dialog.say("Note: this warning ends once every member has fetched the change.")
    if has_failed and status.health.healthy:
        dialog.say(
            "WARNING: the node is running, but is not fully set up: fix that, and run kvshim setup"
        )
    else:
        dialog.say(*verdict_lines(status))
    if not status.health.can_write:
        return CANNOT_WRITE
    return 0 if status.health.healthy and not has_failed else NEEDS_ATTENTION


def _has_settled(status: NodeStatus) -> bool:
    view = status.view
    holders = sum(member.role != MemberRole.SPARE.value for member in view.members)
    awaits_votes = view.quorum.voters < view.wanted.voters <= holders
    return status.health.healthy and not awaits_votes


def _is_spare(status: NodeStatus) -> bool:
    view = status.view
    return any(m.id == view.member_id and m.role == MemberRole.SPARE.value for m in view.members)


def _why_refused(client: StoreEndpoint) -> str:
    """Why the API server's read fails; empty if it works.

    A new standby refuses all clients until it has fetched the CA for them.
    """
    deadline = time.monotonic() + SETTLE_SECONDS_MAX
    while True:
        try:
            client.get("/registry/health")
        except KvshimError as error:
            if time.monotonic() > deadline:
                return str(error)
            time.sleep(POLL_SECONDS)
        else:
            return ""


def _wait(config: Config, is_done: Callable[[NodeStatus], bool], seconds: float) -> NodeStatus:
    """The status, once it `is_done` or the time is over. Raises `AdminError`."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with suppress(AdminError):
            if is_done(status := ask_node(config.data_dir, reuses_check=True)):
                return status
        time.sleep(POLL_SECONDS)
    return ask_node(config.data_dir)
