"""`kvshim serve-anyway`: ends the wait of a node whose data is outdated."""

import time
from pathlib import Path
from typing import Final

import click

from kvshim.admin.calls import COMMIT, Empty
from kvshim.base.errors import KvshimError, StorageError, os_errors_as
from kvshim.base.files import create_private, sync
from kvshim.cli.admin_options import click_command, data_dir_option, data_dir_to_change
from kvshim.cli.output import say
from kvshim.cli.prompts import confirm
from kvshim.cluster.operator.admin_socket import AdminError, NotRunning
from kvshim.machine.facts.local_node import node_at
from kvshim.store.backend.member_file import SERVE_NAME, WaitReason, read_member
from raft.paths import exists

END_SECONDS_MAX: Final = 30.0
POLL_SECONDS: Final = 0.1

_CONSEQUENCES: Final = {
    WaitReason.EMPTY: "It will begin an empty cluster. The backups are kept.",
    WaitReason.BEHIND_BACKUPS: "It will serve its own data, without the writes that only its"
    " backups or another copy have. The backups are kept.",
    WaitReason.RECOVERED: "This cluster will serve without the writes of the new one. If that still"
    " runs, clients may write to both.",
}


@click_command("serve-anyway")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@data_dir_option
def run(*, yes: bool, data_dir: Path) -> None:
    """Let a node serve that waits because its data is outdated.

    Run `kvshim status` first: its other steps keep the newer data. This deletes nothing, and also
    works while the node is stopped.
    """
    data_dir = data_dir_to_change(data_dir)
    is_running = _is_running(data_dir)
    note = read_member(data_dir)
    if note is None or not note.wait.kind:
        raise KvshimError(f"the node on {data_dir} is not waiting because of outdated data")
    say(f"The node is waiting: {note.wait.finding}.", _CONSEQUENCES[note.wait.kind])
    if not yes:
        confirm()
    with os_errors_as(StorageError, f"cannot write to {data_dir}"):
        create_private(data_dir / SERVE_NAME).close()
        sync(data_dir)
    deadline = time.monotonic() + END_SECONDS_MAX * is_running
    while time.monotonic() < deadline:
        if not exists(data_dir / SERVE_NAME) and _is_running(data_dir):
            say("The wait has ended, and the node is starting. Check it with `kvshim status`.")
            return
        time.sleep(POLL_SECONDS)
    if exists(data_dir / SERVE_NAME):
        say("The node will not wait at its next start. Start it now.")
    else:
        say("The wait has ended, but the node does not respond yet: read its log.")


def _is_running(data_dir: Path) -> bool:
    try:
        node_at(data_dir).call(COMMIT, Empty())
    except AdminError as error:
        return not isinstance(error, NotRunning)
    return True
