"""`kvshim remove-node <id|name>`: has the local node remove a member from the cluster."""

import sys
from pathlib import Path

import click

from kvshim.admin.calls import REMOVE_NODE, MemberRequest, RemoveNodeReply
from kvshim.cli.admin_options import click_command, data_dir_option, data_dir_to_change
from kvshim.cli.output import say
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.machine.facts.local_node import node_at
from kvshim.machine.kubernetes.advice import removed_node_lines
from kvshim.pki.files import Pki
from kvshim.store.backend.member_file import read_member

_ONE_VOTER_LEFT = (
    "Note: two members remain. Unless the tie-breaker is on, only one of them is a voter, and"
    " writes stop if it fails. Add a third node, or see docs/two-nodes.md."
)


@click_command("remove-node")
@click.argument("member")
@data_dir_option
def run(member: str, data_dir: Path) -> None:
    """Remove a member by its ID or name. The member does not have to be running.

    Its ID is never reused. The only voter first hands over to a standby. To bring back a machine
    that has lost its data, use `kvshim add-node --replace` instead.
    """
    before = read_member(data_dir_to_change(data_dir))
    try:
        answer = node_at(data_dir).call(REMOVE_NODE, MemberRequest(member))
    except AdminError:
        # A node that removes itself may end before it has answered.
        note = read_member(data_dir)
        if note is None or not note.removed or (before is not None and before.removed):
            raise
        answer = RemoveNodeReply(note.member_id, "")
    name = f" ({answer.name})" if answer.name else ""
    say(f"Removed member {answer.id:x}{name}.")
    if before is not None and len(before.peers or ()) == 2 and Pki.of(data_dir).exists():
        say(_ONE_VOTER_LEFT, file=sys.stderr)
    for line in removed_node_lines(data_dir):
        say(line, file=sys.stderr)
