"""`kvshim repair`: replaces a member's store, and compares it with the others."""

from pathlib import Path

import click

from kvshim.admin.calls import REPAIR, MemberRequest
from kvshim.base.errors import KvshimError
from kvshim.cli.admin_options import click_command, data_dir_option, data_dir_to_change
from kvshim.cli.output import say
from kvshim.machine.facts.local_node import node_at

REPAIR_SECONDS_MAX = 2 * 3600.0


@click_command("repair")
@click.option(
    "--member",
    metavar="MEMBER",
    default="",
    help="ID or name of the member to repair. Default: the local node.",
)
@data_dir_option
def run(member: str, data_dir: Path) -> None:
    """Replace a running member's store with the leader's, and compare it with the other members.

    If they match, the member's CORRUPT alarm is cleared. Repairing a healthy member is safe. A sole
    voter takes its standby's store, or rebuilds its own from its backups and its log. With
    neither, it rebuilds the store from its readable rows, unless that would lose a key.

    If all stores are damaged, the member completes its own with the intact versions of the others.
    """
    client = node_at(data_dir_to_change(data_dir), REPAIR_SECONDS_MAX)
    found = client.call(REPAIR, MemberRequest(member))
    if found.revision is None:  # a front end compares nothing
        say(
            f"Front end {found.member:x} is exiting, and rebuilds its cache from PostgreSQL at its"
            " next start. Start it again, unless systemd or Kubernetes does."
        )
        return
    if found.merged:
        say(
            f"Member {found.member:x} has rebuilt its store from the intact versions of all"
            " members, and lost nothing. The other damaged members will copy it: run"
            " `kvshim status` in a minute."
        )
        return
    if not found.equal:
        others = ", ".join(found.differing) or "the other members did not respond"
        raise KvshimError(
            f"the store of member {found.member:x} was replaced, but could not be confirmed to"
            f" match the other members at revision {found.revision}: {others}"
        )
    if found.alone:
        say(
            f"Member {found.member:x} now has a new store, which passes the check at revision"
            f" {found.revision}."
        )
        return
    say(
        f"Member {found.member:x} now has a new store, and matches the other members at revision"
        f" {found.revision}."
    )
    if found.unanswered:
        say(f"Not compared, because they did not respond: {', '.join(found.unanswered)}.")
