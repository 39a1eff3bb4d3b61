"""`kvshim roles`: shows and changes how many voters and standbys the cluster should have."""

from pathlib import Path

import click

from kvshim.admin.calls import ROLES, RolesRequest
from kvshim.cli.admin_options import (
    click_command,
    data_dir_option,
    data_dir_to_change,
    data_dir_to_read,
)
from kvshim.cli.output import say
from kvshim.machine.facts.local_node import node_at


@click_command("roles")
@click.option("--voters", type=int, help="Number of voters; must be odd.")
@click.option(
    "--standbys", type=int, help="Number of standbys, which hold the data but do not vote."
)
@click.option(
    "--tie-breaker",
    type=click.Choice(["backups", "none"]),
    help="Experimental: let the backup destination decide which of two voters continues when the "
    "other fails.",
)
@data_dir_option
def run(voters: int | None, standbys: int | None, tie_breaker: str | None, data_dir: Path) -> None:
    """Show or set the number of voters and standbys that the cluster maintains.

    The numbers apply to members added with `kvshim join`; any further ones are spares. `kvshim
    status` shows each member's role.
    """
    request = RolesRequest(voters, standbys, tie_breaker == "backups" if tie_breaker else None)
    locate = data_dir_to_read if request == RolesRequest() else data_dir_to_change
    found = node_at(locate(data_dir)).call(ROLES, request)
    if not tie_breaker or (voters, standbys) != (None, None):
        say(f"target: {found.voters} voters, {found.standbys} standbys; all others are spares")
    if found.tie_breaker or tie_breaker:
        say(f"tie-breaker: {'backups (experimental)' if found.tie_breaker else 'none'}")
    if request.tie_breaker:
        say(
            "Both nodes vote, and either may fail."
            if found.has_two_voters
            else "It is unused until there are exactly two voters. A second node gets its vote "
            "automatically after `kvshim join`, and otherwise by `etcdctl member promote`."
        )
        say("The cluster version is now 10: there is no way back to kvshim 0.3.0.")
