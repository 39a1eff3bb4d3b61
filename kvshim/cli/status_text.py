"""The text of `kvshim status`: the verdict, the problems, and then what is worth knowing."""

import time
from collections.abc import Iterator, Sequence
from datetime import datetime
from itertools import groupby
from typing import Final

from kvshim.admin.status import (
    BackupReport,
    Cause,
    ClientView,
    EndpointStatus,
    LastBackup,
    MemberStatus,
    MemberSummary,
    MemberView,
    NodeStatus,
    PairMode,
    Severity,
    Status,
    View,
)
from kvshim.admin.status_codes import StatusCode, as_printed
from kvshim.base.advice import STEP_PREFIX
from kvshim.base.text import ago, format_size, name_or_id, table
from kvshim.base.version import AUTOMATIC_VERSION
from kvshim.cli.output import LABELS, Style
from kvshim.config.service_variables import backup_command, is_service_backup_dir
from kvshim.machine.facts.verdict import (
    BACKUP_ADVICE,
    are_front_ends,
    may_fail,
    verdict_word,
)

STYLES: Final = {
    **LABELS,
    r"^OK(?=  )": Style.GREEN,
    r"^WARNING(?=  )": Style.YELLOW,
    r"^CRITICAL(?=  )|(?<=  Writes: )NO|(?<=  Reads: )NO|(?<=  )no(?=  )": Style.RED,
    r"^MEMBER  .*": Style.BOLD,
}

MORE_STEPS: Final = "If that does not help, or a machine is lost, repeat this command with --all."

_NO_RESTORE_POINT: Final = "latest restore point unknown; `kvshim backup list` looks it up"
_LOCAL_BACKUPS: Final = "; these backups are lost with their machine"

_TIE_BREAKER: Final = {
    PairMode.READY: "ready",
    PairMode.NOT_READY: "not ready",
    PairMode.ALONE: "won by one voter, which continues alone",
    PairMode.UNUSED: "unused until there are exactly two voters",
}

_REACHED = {True: "yes", False: "no", None: "not asked"}
_LABELS = {Severity.CRITICAL: "Problem", Severity.WARNING: "Warning", Severity.INFO: "Note"}


def service_backup_advice() -> str:
    command, where = backup_command("FOLDER")
    return (
        f"Continuous backups are off: to turn them on, run `{command}` {where}, or with"
        " s3://BUCKET/PATH"
    )


def lines(
    status: Status, *, shows_all: bool = False, backup_advice: str = BACKUP_ADVICE
) -> list[str]:
    """The screen. `shows_all` adds the steps for rare cases, and the details that are normal."""
    members = status.view.members
    causes = status.health.causes if shows_all else as_printed(status.health.causes)
    shown = causes if shows_all else [cause.folded() for cause in causes]
    return [
        headline(status),
        *_causes(shown),
        "",
        *([*_table(members), ""] if shows_all or len(members) > 1 else []),
        *details(status, shows_all=shows_all, backup_advice=backup_advice),
        *(["", MORE_STEPS] if list(shown) != list(causes) else []),
    ]


def details(
    status: Status, *, shows_all: bool = True, backup_advice: str = BACKUP_ADVICE
) -> list[str]:
    """The lines below the members: the leader, stores, certificates and backups."""
    if not isinstance(status, NodeStatus):
        return [_cluster(status.view), *_stores(status.view)]
    return [_cluster(status.view), *_node_details(status, backup_advice, shows_all=shows_all)]


def headline(status: Status) -> str:
    """The verdict, whether the cluster can write and read, and how many more members may fail."""
    view, health = status.view, status.health
    parts = [f"Writes: {_answer(health.can_write)}", f"Reads: {_answer(health.can_read)}"]
    if len(view.members) > 1:
        who = "Front ends" if are_front_ends(view) else "Voters"
        reached = f"{view.quorum.voters_reached} of {view.quorum.voters} reached"
        parts.append(f"{who}: {reached}, {may_fail(view)}")
    return "   ".join([verdict_word(health), *parts])


def _answer(yes: bool) -> str:  # noqa: FBT001
    return "yes" if yes else "NO"


def _causes(causes: Sequence[Cause]) -> Iterator[str]:
    """Consecutive causes of one member share their advice, if it is the same."""
    for (_, advice), alike in groupby(causes, lambda cause: (cause.member_id, cause.advice_lines)):
        for cause in alike:
            yield f"{_LABELS[cause.severity]}: {cause.text_with_code}"
        for line in advice:
            yield STEP_PREFIX + line


def _table(members: Sequence[MemberSummary]) -> list[str]:
    rows = [("MEMBER", "NAME", "ROLE", "REACHED", "LAG", "PEER ADDRESSES")]
    for member in sorted(members, key=_name):
        lag = member.lag_entries
        failure = member.failure if isinstance(member, MemberStatus) else ""
        rows.append(
            (
                f"{member.id:x}",
                member.name or "(not started)",
                "leader" if member.leads else member.role,
                _REACHED[member.reached],
                "-" if member.role == "spare" else "?" if lag is None else str(lag),
                failure or ",".join(member.peer_urls),
            )
        )
    return table(rows)


def _cluster(view: View) -> str:
    leader = next((_name(member) for member in view.members if member.leads), "")
    if len(view.members) == 1:
        led = f"with a single member, {_name(view.members[0])}"
    elif not leader:
        led = "without a leader"
    else:
        elected = f", elected {_since(view.leader_since)}" if isinstance(view, MemberView) else ""
        led = f"led by {leader}{elected}"
    return f"Cluster {view.cluster_id:x}, {led}"


def _since(moment: str) -> str:
    """The age of a time in the format of RFC 3339."""
    try:
        return ago(time.time() - datetime.fromisoformat(moment).timestamp())
    except ValueError:  # `last-backup.json` may have been edited
        return f"at {moment}"


def _stores(view: ClientView) -> Iterator[str]:
    for each in view.endpoints:
        if not each.error:
            yield _store(each, f"Store of {name_or_id(each.name, each.member_id)}")


def _node_details(status: NodeStatus, backup_advice: str, *, shows_all: bool) -> Iterator[str]:
    view = status.view
    yield from _versions(view)
    if view.tie_breaker:
        yield f"Tie-breaker (experimental): {_TIE_BREAKER[view.tie_breaker]}"
    yield _store(view, "Store")
    if status.certificates and shows_all:  # one that expires soon has a warning
        listed = (f"{each.kind} until {each.not_after or '?'}" for each in status.certificates)
        yield f"Certificates of this node: {', '.join(listed)}"
    if status.last_backup is not None and status.last_backup.may_lack_writes:
        yield (
            f"Warning: the snapshot of {status.last_backup.taken_at} may lack acknowledged writes,"
            " because no quorum confirmed that this member was up to date. Take another snapshot"
            " from this member when the cluster has a quorum."
        )
    backups = _one_for_each_destination(view.backups or ())
    if backups:
        local = [each for each in backups if is_service_backup_dir(each.url)]
        yield from (_continuous_backups([r], view.members) for r in backups if r not in local)
        for alike in [[each] for each in local] if shows_all or not local else [local]:
            yield _continuous_backups(alike, view.members) + _LOCAL_BACKUPS
    elif are_front_ends(view):  # they keep their data, and its backups, in the database
        return
    elif (status.backup_configured or view.backups) and not _is_rehearsal(status):
        yield f"Backups: {_NO_RESTORE_POINT}"
    else:
        advises = _lacks_backups(status)
        if status.last_backup is not None or not advises:
            yield _last_backup(status.last_backup)
        if advises:
            yield backup_advice


def _lacks_backups(status: NodeStatus) -> bool:
    """True if it is certain that no member has --backup-to. Only a recent leader knows that."""
    is_known = status.backup_configured is False and bool(status.view.leader_id)
    return is_known and not status.view.backups and not _is_rehearsal(status)


def _is_rehearsal(status: NodeStatus) -> bool:
    return any(cause.code == StatusCode.REHEARSAL for cause in status.health.causes)


def _store(store: MemberView | EndpointStatus, label: str) -> str:
    quota = f", quota {format_size(store.quota_bytes)}" if store.quota_bytes else ""
    return f"{label}: {format_size(store.db_bytes_in_use)} in use{quota}"


def _versions(view: MemberView) -> Iterator[str]:
    """A line if members run different versions."""
    runs_at = view.cluster_version
    listed = {_name(member): member.program_version for member in view.members}
    known = {version for version in listed.values() if version} | {view.program_version}
    if len(known) > 1 or runs_at < min(view.program_version, AUTOMATIC_VERSION):
        named = ", ".join(f"{name} {version or '?'}" for name, version in sorted(listed.items()))
        yield f"Cluster version {runs_at}; highest version that each member supports: {named}"


def _one_for_each_destination(reports: Sequence[BackupReport]) -> list[BackupReport]:
    """The sender's report, or else the newest. Equal paths may be a folder on each machine."""
    known = [each for each in reports if each.sends or each.sent_ms]
    ranked = sorted(known, key=lambda each: (each.sends, each.sent_ms))
    return list({each.destination_id: each for each in ranked}.values())


def _continuous_backups(reports: Sequence[BackupReport], members: Sequence[MemberSummary]) -> str:
    """The line about backups by --backup-to. Of several folders, it gives the oldest times."""
    names, where = {each.id: each.name for each in members}, f"Backups in {reports[0].url}"
    senders = [name_or_id(names.get(r.member_id), r.member_id) for r in reports if r.sends]
    if senders and len(members) > 1:
        where += f" (sent by {', '.join(sorted(senders))})"
    sent_ms, verified_ms = min(r.sent_ms for r in reports), min(r.verified_ms for r in reports)
    if not sent_ms:
        return f"{where}: {_NO_RESTORE_POINT}"
    now = time.time()
    verified = f"last verified {ago(now - verified_ms / 1000)}" if verified_ms else ""
    latest = ago(now - sent_ms / 1000)
    return f"{where}: latest restore point {latest}, {verified or 'not verified yet'}"


def _last_backup(backup: LastBackup | None) -> str:
    if backup is None:
        return "No backup of this node is recorded"
    return (
        f"Last backup {_since(backup.taken_at)} at revision {backup.revision},"
        f" by {backup.kind}: {backup.path}"
    )


def _name(member: MemberSummary) -> str:
    return name_or_id(member.name, member.id)
