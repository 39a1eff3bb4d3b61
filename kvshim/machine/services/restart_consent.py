"""Asks the operator before a restart of the service that would end a working quorum."""

from dataclasses import dataclass
from typing import Final

from kvshim.base.advice import Step
from kvshim.base.errors import KvshimError
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.cluster.operator.restarts import why_restart_ends_quorum
from kvshim.config.service_variables import service_data_dir
from kvshim.machine.dialog import ALMOST_YES, Dialog
from kvshim.machine.facts.local_node import ask_node

ALLOW_OUTAGE: Final = "--allow-outage"
ALLOW_OUTAGE_HELP: Final = "Restart the node without asking, even if the cluster loses its quorum."


@dataclass(slots=True)
class RestartConsent:
    """One for each procedure, which may restart the service twice and asks only once."""

    dialog: Dialog
    is_given: bool

    def require(self) -> None:
        """Call it before the first write. Raises `KvshimError` if the operator does not agree."""
        if self.is_given or not (reason := _why_needed()):
            return
        finding = (
            "this restarts a voter that the quorum needs, so the whole cluster would stop serving"
            f" until it is back: {reason}"
        )
        if not self.dialog.can_ask:
            steps = [
                Step("see what the other voters need, and repeat this later", "kvshim status"),
                Step(f"pass {ALLOW_OUTAGE}", condition="if you accept the outage"),
            ]
            raise KvshimError(f"nothing was changed, because {finding}").with_advice(steps)
        self.dialog.say(f"Warning: {finding}.")
        self.dialog.confirm("restart anyway", repeats=ALMOST_YES)
        self.is_given = True


def _why_needed() -> str:
    try:
        return why_restart_ends_quorum(ask_node(service_data_dir()))
    except AdminError:  # it is stopped, hangs or waits, and a restart may be the remedy
        return ""
