"""The option --distribution."""

import os
from typing import TYPE_CHECKING

import click

from kvshim.base.errors import KvshimError
from kvshim.machine.kubernetes import distributions

if TYPE_CHECKING:
    from kvshim.machine.kubernetes.steps import Distribution

distribution_option = click.option(
    "--distribution",
    type=click.Choice(["k3s", "k0s", "microk8s"], case_sensitive=False),
    help="The distribution to use, if several are installed.",
)


def installed_distribution(chosen: str | None) -> Distribution:
    """The distribution on this machine. Raises `KvshimError`."""
    from kvshim.machine.kubernetes.detection import find_distribution

    if os.geteuid() != 0:
        raise KvshimError("only root can read a distribution's files: run this command with sudo")
    return find_distribution(distributions.ROOT, chosen)
