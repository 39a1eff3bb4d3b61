"""The steps of `kvshim join` for a cluster that `kvshim setup` has made."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from kvshim.backup.destination.destinations import DestinationError
from kvshim.base.advice import Step, under
from kvshim.base.errors import KvshimError
from kvshim.base.text import shell
from kvshim.cli import service
from kvshim.cli.backup_source import folder_of
from kvshim.cli.cluster.setup.completion import complete, was_founded
from kvshim.cli.cluster.setup.fetching import adopt, fetch
from kvshim.cli.cluster.setup.plan import SetupPlan
from kvshim.cli.cluster.setup.target import SetupTarget
from kvshim.cli.output import outliving_reader
from kvshim.cli.slow_destination import require_response
from kvshim.cluster.membership.joined import Joined
from kvshim.cluster.membership.setup_messages import SetupRequest
from kvshim.config import Config
from kvshim.config.service_variables import SERVICE_BACKUP_DIR
from kvshim.host import service_settings
from kvshim.pki.files import Pki
from kvshim.pki.tokens import JoinToken
from raft.paths import is_dir


def check_before_joining(config: Config, token: JoinToken) -> None:
    """Raise `KvshimError` before the token is spent, if the join could not be completed."""
    target = SetupTarget(config.setup_for, node_has_data=False)
    target.refuse_other_store()
    if not target.has_run:
        _refuse_own_cluster(config.data_dir, token)
    if config.backup is None or (folder := folder_of(config.backup.url)) is None:
        return
    require_response(config.backup.url)
    if folder != SERVICE_BACKUP_DIR and not is_dir(folder):
        raise DestinationError(
            f"the cluster's backups go to {folder}, which this machine lacks: mount its share, and"
            " run this command again"
        )


def _refuse_own_cluster(data_dir: Path, token: JoinToken) -> None:
    """The operator may have run `kvshim setup` here too. Its backups would raise a warning."""
    pki = Pki.of(data_dir)
    is_other_cluster = pki.exists() and pki.ca_fingerprint() != token.ca_fingerprint
    if not is_other_cluster or not was_founded(data_dir):
        return
    steps = [Step("stop it", service.as_root("systemctl stop kvshim"))]
    for what, folder in (("data", data_dir), ("backups", SERVICE_BACKUP_DIR)):
        if is_dir(folder):
            move = shell("mv", "-T", "--backup=numbered", folder, f"{folder}.old")
            steps.append(Step(f"move its {what} aside", service.as_root(move)))
    raise KvshimError(
        "this machine already has a cluster of its own, so it has not joined"
    ).with_advice(under("if nothing uses that cluster", [*steps, Step("repeat this command")]))


def complete_join(flags: Sequence[str], address: str, joined: Joined | None) -> int:
    """Set up a node that has joined through `address`, and return the exit code."""
    plan = SetupPlan(
        service_settings.settings_in(service_settings.with_service_settings([])),
        service_settings.settings_in(flags),
    )
    voters = [
        url for m in (joined.members if joined else ()) if not m.learner for url in m.peer_urls
    ]
    adopt(plan, fetch(plan.config.data_dir, [address, *voters], SetupRequest()))
    with outliving_reader():
        return complete(
            plan, SetupTarget(plan.config.setup_for, node_has_data=False), has_fetched=True
        )
