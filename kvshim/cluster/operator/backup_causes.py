"""The diagnosis of backups, for `kvshim status`. Pure."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from kvshim.admin.status import BackupReport, Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.machine import Machine
from kvshim.base.advice import Step
from kvshim.base.text import name_or_id

LAG_SECONDS_MAX: Final = 30.0
"""There is a warning if changes wait longer than this to be sent."""

LOSS_SECONDS_MAX: Final = 10.0
"""The data loss bound in the manual. A new timeline cannot meet it before its full backup."""

FULL_BACKUP: Final = "the full backup"
"""A report's error begins with this only if the member has no failure to send changes."""

_ALSO_CONTAINS: Final = "the backup destination also contains backups of"


def causes_of(
    reports: Sequence[BackupReport], holders: Mapping[int, str], excused: Collection[int] = ()
) -> Iterator[Cause]:
    """What is wrong with backups.

    `reports` come from the members that run with --backup-to. `holders` are the names, by id, of
    the members that hold the data. The `excused` ones may have that flag without a report.
    """
    if not reports:
        return
    senders = {each.member_id for each in reports}.union(excused)
    missing = [
        name_or_id(name, member) for member, name in holders.items() if member not in senders
    ]
    if missing:
        yield StatusCode.BACKUP_PARTIAL.cause(
            f"{', '.join(missing)} cannot take over sending backups",
            "start every voter and standby with the same --backup-to",
        )
    keys = {(each.destination_id, each.key) for each in reports if each.destination_id}
    if len(keys) > len({destination for destination, _ in keys}):
        yield StatusCode.BACKUP_KEYS_DIFFER.cause(
            "members have different backup encryption keys, or some have none",
            "start all members with the same --backup-key-file",
        )
    for each in reports:
        if each.error:
            name = name_or_id(holders.get(each.member_id), each.member_id)
            yield _failure(each, name, reports)
    for each in reports:
        if not each.sends or each.error:
            continue
        if each.awaits_full_backup and each.lag_seconds > LOSS_SECONDS_MAX:
            yield StatusCode.BACKUP_BEHIND.cause(
                f"changes from the last {each.lag_seconds:.0f} seconds cannot be restored "
                "until a new full backup is uploaded",
                "wait for the upload; this is expected after a key change, an upgrade or an outage",
                each.member_id,
            )
        elif _lags(each):
            yield StatusCode.BACKUP_BEHIND.cause(
                f"changes from the last {each.lag_seconds:.0f} seconds are not backed up yet",
                "check that the backup destination is reachable, and that the network to it is "
                "fast enough",
                each.member_id,
            )
        name = name_or_id(holders.get(each.member_id), each.member_id)
        if each.unverified:
            yield StatusCode.BACKUP_UNPROVED.cause(
                f"the newest full backup is not verified: {each.unverified}",
                f"fix the cause, then run `kvshim backup now` on {name}",
                each.member_id,
            )
        yield from _housekeeping_causes(each, name)


def cannot_take_over(member: str, member_id: int, reason: str) -> Cause:
    """The key file or the credentials of a member that does not send no longer work."""
    text = f"member {member} could not take over sending backups: {reason}"
    advice = "fix this before the member that sends them stops"
    return replace(StatusCode.BACKUP_FAILING.cause(text, advice, member_id), stops_backups=False)


def is_backup_outage(cause: Cause) -> bool:
    """Does the cause say that writes are not backed up? `cannot_take_over` only shares a code."""
    if cause.code != StatusCode.BACKUP_FAILING:
        return cause.code == StatusCode.BACKUP_BEHIND
    return bool(cause.stops_backups)


def without_guess(causes: Sequence[Cause]) -> Sequence[Cause]:
    """The leader can only guess what another history is. If the sender says it, that is enough."""
    rest = [cause for cause in causes if not cause.text.startswith(_ALSO_CONTAINS)]
    return rest if any(cause.code == StatusCode.BACKUP_SHARED for cause in rest) else causes


def not_mounted(member: str, member_id: int, mount_point: str) -> Cause:
    """The member sends backups to a bare mount point."""
    text = (
        f"member {member} writes backups to its own disk: unlike another member, it has nothing "
        f"mounted at {mount_point}"
    )
    advice = f"mount the backup volume on {member}, or give it a --backup-to of its own"
    return StatusCode.BACKUP_NOT_MOUNTED.cause(text, advice, member_id)


def _lags(report: BackupReport) -> bool:
    return report.lag_seconds > LAG_SECONDS_MAX + (report.interval_seconds or 0)


def _sends_only_changes(report: BackupReport) -> bool:
    is_restorable = bool(report.sent_ms) and not (report.awaits_full_backup or _lags(report))
    return report.sends and is_restorable and report.error.startswith(FULL_BACKUP)


def _failure(report: BackupReport, name: str, reports: Sequence[BackupReport]) -> Cause:
    if not report.sends and any(each.sends and not (each.error or _lags(each)) for each in reports):
        return cannot_take_over(name, report.member_id, report.error)
    text = f"member {name} cannot send backups: {report.error}"
    advice = "fix the cause, then check with `kvshim backup now`; new writes are not backed up"
    if any(map(_sends_only_changes, reports)):
        advice = (
            "fix the cause, then run `kvshim backup now`; new writes are still backed up, but a"
            " restore must replay all changes since the last full backup"
        )
    cause = StatusCode.BACKUP_FAILING.cause(text, advice, report.member_id)
    return replace(cause, stops_backups=True)


def _housekeeping_causes(report: BackupReport, name: str) -> Iterator[Cause]:
    member = report.member_id
    if report.not_deleted:
        yield StatusCode.BACKUP_NOT_DELETED.cause(
            f"expired backups are not being deleted: {report.not_deleted}",
            "backups will use more and more space; fix the cause, then run `kvshim backup prune`"
            f" on {name}",
            member,
        )
    if report.key_problem:
        yield StatusCode.BACKUP_KEY_CHANGED.cause(
            f"on {name}, {report.key_problem}",
            "check --backup-key-file; if you changed the key on purpose, keep the old key until "
            "its backups expire",
            member,
        )
    if others := report.other_clusters:
        yield StatusCode.BACKUP_SHARED.cause(
            f"{_ALSO_CONTAINS} {', '.join(others)}, which has the "
            "same cluster ID but different data: a second site, a start without the data disk, or "
            "this cluster before it lost its data",
            [
                Step("inspect them", "kvshim backup list"),
                Step("give each site its own --backup-to", condition="if there are two sites"),
                Step(
                    "dismiss this warning",
                    "kvshim backup dismiss",
                    Machine(name=name),
                    condition="if you do not need the data in those backups",
                ),
                Step(
                    "restore them as docs/restoring.md says",
                    condition="if they hold the data that you need",
                    loses="this cluster's present data",
                ),
                Step(
                    "delete them",
                    "kvshim backup prune --cluster CLUSTER",
                    condition="if nobody needs them",
                    loses="what may be the last copy of that data",
                ),
            ],
            member,
        )
