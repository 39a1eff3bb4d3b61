"""`kvshim roles`: shows and changes how many voters and standbys the cluster should have."""

from __future__ import annotations

from pathlib import Path

import click

from kvshim.admin.calls import ROLES, RolesRequest
from kvshim.cli.admin_options import (
    click_command,
    data_dir_option,
    data_dir_to_change,
    data_dir_to_read,
    node_at,
)
from kvshim.cli.output import say


@click_command("roles")
@click.option("--voters", type=int, help="Number of voters; must be odd.")
@click.option(
    "--standbys", type=int, help="Number of standbys, which hold the data but do not vote."
)
@data_dir_option
def run(voters: int | None, standbys: int | None, data_dir: Path) -> None:
    """Show or set the number of voters and standbys that the cluster maintains.

    This applies to members added with `kvshim join`; any further ones are spares. `kvshim status`
    shows each member's role.
    """
    locate = data_dir_to_read if voters is None and standbys is None else data_dir_to_change
    found = node_at(locate(data_dir)).call(ROLES, RolesRequest(voters, standbys))
    say(f"{found.voters} voters, {found.standbys} standbys; all others are spares")
