"""K3s's drop-ins besides that for its store: its leases, and the settings of its cluster.

For another distribution, every function does nothing. Those that write raise `KvshimError`.
"""

from collections.abc import Iterator
from pathlib import Path

from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.machine.dialog import Dialog
from kvshim.machine.kubernetes.distribution import DistributionSettings
from kvshim.machine.kubernetes.foreign_settings import read_text
from kvshim.machine.kubernetes.k3s import elections, equal_settings, nodes
from kvshim.machine.kubernetes.k3s.settings import AGENT_TOKEN, K3sSettings
from kvshim.machine.kubernetes.sources import StoreEndpoint
from kvshim.machine.services import systemd
from raft.paths import is_file


def described(found: DistributionSettings) -> Iterator[str]:
    """What `write_leases` would change."""
    if isinstance(found, K3sSettings):
        path, text = elections.path_of(found), elections.text_for(found)
        if text != _content(path):
            yield f"{path}, with:" if text else f"no {path}, since you set all elections yourself"
            yield from (f"  {line}" for line in text.splitlines())


def write_leases(dialog: Dialog, found: DistributionSettings) -> None:
    if isinstance(found, K3sSettings):
        path = elections.path_of(found)
        if _write(path, elections.text_for(found)) and found.has_run:
            dialog.say(f"Updated K3s's election leases, for its next start: {path}.")


def take_settings(
    dialog: Dialog, found: DistributionSettings, client: StoreEndpoint | None
) -> list[str]:
    """Give a K3s that has not run the servers' settings, and `found` their versions.

    Returns the problems.
    """
    if not isinstance(found, K3sSettings) or client is None:
        return []
    try:
        servers = nodes.servers_in(client.values(f"{found.prefix}/{nodes.FOLDER}/"))
    except KvshimError as error:
        return [f"cannot read K3s's settings from the cluster's Nodes: {error}"]
    # A backup may be from a time when all were lost.
    servers = [each for each in servers if not each.is_lost] or servers
    if not servers:
        return []
    path = equal_settings.path_of(found)
    own = found.without(path)
    lines, problems = equal_settings.taken(own, {each.name: each.values for each in servers})
    if any(each.has_agent_token for each in servers) and not any(map(own.text, AGENT_TOKEN)):
        problems.append(  # or K3s starts once, and then finds its passwords newer than the store's
            f"K3s's servers have an agent-token, which is secret: set the same in {own.config_file}"
        )
    # Also after a problem, so that an earlier run's file does not override the user's value.
    _write(path, equal_settings.file_text(lines))
    if lines:
        dialog.say(
            f"Wrote the settings that all K3s servers must share to {path}:",
            *(f"  {line}" for line in lines),
        )
    found.cluster_versions = nodes.versions_of(servers)
    return problems


def make_way(dialog: Dialog, found: K3sSettings) -> None:
    """Withdraw what the user has set since. K3s would join two lists, or mix two elections."""
    if elections.is_mixed(found):
        write_leases(dialog, found)
    path = equal_settings.path_of(found)
    if text := _content(path):
        users = found.without(path).settings
        lines = text.splitlines(keepends=True)
        if _write(path, "".join(x for x in lines if not users.get(x.partition(":")[0]))):
            dialog.say(f"Removed the settings that you have set elsewhere from {path}.")


def _content(path: Path) -> str:
    return read_text(path) if is_file(path) else ""


def _write(path: Path, text: str) -> bool:
    """An empty text removes the file. Returns whether anything has changed."""
    if text == _content(path):
        return False
    with os_errors_as(KvshimError, f"cannot write {path}"):
        if text:
            systemd.write(path, text)
        else:
            systemd.remove(path)
    return True
