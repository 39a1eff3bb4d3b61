"""`kvshim install-service [flags]`: runs the node as a systemd service, now and after each boot."""

from collections.abc import Sequence
from typing import Final

from kvshim.cli.commands import Option, Syntax
from kvshim.cli.terminal import TERMINAL
from kvshim.machine.services.restart_consent import ALLOW_OUTAGE, ALLOW_OUTAGE_HELP
from kvshim.machine.services.service import install_service

SYNTAX: Final = Syntax(
    "[flags]",
    "Run the node as the systemd service kvshim, now and after each boot. Needs root.\n\n"
    "The flags are saved as variables in /etc/default/kvshim; run the command again to change them."
    " The default data directory is /var/lib/kvshim. To join an existing cluster, use `kvshim join"
    " --install-service` instead.",
    (Option((ALLOW_OUTAGE,), ALLOW_OUTAGE_HELP),),
    takes_node_flags=True,
)


def run(arguments: Sequence[str]) -> int:
    flags = [argument for argument in arguments if argument != ALLOW_OUTAGE]
    install_service(TERMINAL, flags, allows_outage=ALLOW_OUTAGE in arguments)
    return 0
