"""`kvshim move --to postgresql://...`: moves the cluster's log while it serves clients."""

from pathlib import Path
from typing import Final

import click

from kvshim.admin.calls import MOVE, MoveRequest
from kvshim.base.errors import CommandUsageError
from kvshim.cli.admin_options import click_command, data_dir_option, data_dir_to_change
from kvshim.cli.output import say
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.config.build_datastore import check_schema
from kvshim.config.datastore_url import SCHEMA_DEFAULT, check_public_url, with_schema
from kvshim.machine.facts.local_node import node_at
from kvshim.store.backend.member_file import read_member

MOVE_SECONDS_MAX: Final = 3600.0


@click_command("move")
@click.option(
    "--to",
    "url",
    required=True,
    metavar="URL",
    help="URL of an empty database: postgresql://USER@HOST/DATABASE. The nodes read the password"
    " from PGPASSFILE or PGPASSWORD.",
)
@click.option(
    "--datastore-schema",
    "schema",
    default=SCHEMA_DEFAULT,
    metavar="NAME",
    help="Schema for the cluster's tables, if several clusters share the database.",
)
@data_dir_option
def run(url: str, schema: str, data_dir: Path) -> None:
    """Move the cluster's log to PostgreSQL. Run this on any node, while all nodes are running.

    Writes fail for a few seconds. Then each node continues as a front end at the same addresses,
    even after a restart with its old flags. No revision, lease or user is lost, and watches resume.

    If the move fails or is interrupted, it is either rolled back or completed; `kvshim status` and
    the node's log show which.
    """
    try:
        check_public_url(url, "PGPASSFILE or PGPASSWORD")
    except ValueError as error:
        raise CommandUsageError(f"invalid value for --to: {error}") from None
    try:
        check_schema(schema)
    except ValueError as error:
        raise CommandUsageError(f"invalid value for --datastore-schema: {error}") from None
    address = with_schema(url, schema)
    try:
        node_at(data_dir_to_change(data_dir), MOVE_SECONDS_MAX).call(MOVE, MoveRequest(address))
    except AdminError:
        # The node may have become a front end before it could answer.
        note = read_member(data_dir)
        if note is None or not note.log_move.is_done or note.log_move.address != address:
            raise
    say(
        "The log has moved to PostgreSQL. Every node now runs as a front end, including after a"
        " restart.",
        "Each node's old data is in before-move/ in its data directory: delete it once you have"
        " checked the cluster.",
    )
