"""`kvshim notify test`: sends a test message, and calls the heartbeat URL."""

import asyncio
import socket
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import click

from kvshim.admin.calls import NOTIFY_TEST, Empty
from kvshim.base.errors import KvshimError
from kvshim.cli.admin_options import data_dir_option, data_dir_to_read, run_command
from kvshim.cli.output import say
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.config.build_notify import url_file
from kvshim.machine.facts.local_node import node_at
from kvshim.notifications.delivery import SEND_SECONDS_MAX, recipients_of, try_all
from kvshim.notifications.messages import signature, trial_message


def run(arguments: Sequence[str]) -> int:
    return run_command(_notify, arguments)


@click.group("notify", no_args_is_help=False)
def _notify() -> None:
    """Test the notifications that --notify-file and --heartbeat-url-file turn on."""


@_notify.command("test")
@click.option("--notify-file", default="", metavar="FILE", help="Try this file of Apprise URLs.")
@click.option("--heartbeat-url-file", default="", metavar="FILE", help="Try this heartbeat URL.")
@data_dir_option
def _test(notify_file: str, heartbeat_url_file: str, data_dir: Path) -> None:
    """Send a test message to each URL, and call the heartbeat URL. Exits with 1 if one fails.

    The running node does this, with its own files, user and network. If you name a file, this
    command tries it instead, and needs no node.
    """
    files = recipients_of(
        url_file("--notify-file", notify_file), url_file("--heartbeat-url-file", heartbeat_url_file)
    )
    if files:
        sender = signature("kvshim notify test", socket.gethostname(), time.time())
        reply = asyncio.run(try_all(files, trial_message(sender)))
    else:
        node = node_at(data_dir_to_read(data_dir), 2 * SEND_SECONDS_MAX)
        try:
            reply = node.call(NOTIFY_TEST, Empty())
        except AdminError as error:
            raise KvshimError(
                f"{error}; without a node, run `kvshim notify test --notify-file FILE`"
            ) from None
    for line in reply.done:
        say(line)
    if reply.failures:
        raise KvshimError("; ".join(reply.failures))
    if files:
        say(
            "This test used your user and environment. To test the node's, run `kvshim notify test`"
            " without a file.",
            file=sys.stderr,
        )
