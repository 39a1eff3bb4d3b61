"""The commands that only systemd runs, as root. The table of commands does not list them."""

from collections.abc import Sequence

from kvshim.cli.terminal import TERMINAL
from kvshim.config.errors import UsageError
from kvshim.machine.services import after_stop, k3s_hooks, service


def run(arguments: Sequence[str]) -> int:
    name, *others = arguments
    if others:
        raise UsageError(f"{name} takes no arguments, and only systemd runs it")
    service.require_root_and_systemd()
    match name:
        case "after-stop":
            after_stop.watch_member()
        case "before-k3s":
            k3s_hooks.before_start(TERMINAL)
        case "keep-token":
            k3s_hooks.keep_token(TERMINAL)
    return 0
