"""Makes the first member of a restored cluster."""

from collections.abc import Callable
from pathlib import Path

from kvshim.backup.restore.restore_plan import RestorePlan
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import CommandUsageError
from kvshim.base.progress import SuccessiveBars
from kvshim.cluster.membership.detected_address import flags_name_host
from kvshim.cluster.membership.own_address import peer_url
from kvshim.config.joiner_flags import advertised
from kvshim.config.own_host import own_host
from kvshim.config.url import Url, parse_url, parse_urls
from kvshim.machine.dialog import Dialog
from kvshim.machine.restore.restore_flags import NodeFlags
from kvshim.node.startup.restored_peers import needs_own_ca, peer_urls_by_flags
from kvshim.recovery.offline.restored_member import NewMember, RestoredMember, restore


def new_member(node: NodeFlags, address: Url | None) -> NewMember:
    """For a real restore; `address` is that of --address. Raises `CommandUsageError`."""
    return NewMember(
        peer_address(node, address, lambda: peer_url(own_host())),
        needs_own_ca(node.config),
        rehearsal=False,
        is_address_detected=address is None and not flags_name_host(node.config),
    )


def peer_address(node: NodeFlags, wanted: Url | None, default: Callable[[], Url]) -> Url:
    """Where other members reach the node: by its flags, else by --address, else the default."""
    address = wanted or default()
    listened = [url for url in node.config.listen_peer_urls if url.tls and not url.is_unix]
    if wanted is None and listened:
        address = parse_urls(advertised(listened, address.host))[0]
    urls = [parse_url(url) for url in peer_urls_by_flags(node.config, address.host)]
    if wanted is not None and urls and wanted.address not in (url.address for url in urls):
        raise CommandUsageError(
            f"--address is {wanted.address}, but the node's flags give it the peer URL {urls[0]}:"
            " omit --address, or pass the new peer URLs after --"
        )
    return urls[0] if urls else address


def make_member(
    dialog: Dialog, plan: RestorePlan, data_dir: Path, new: NewMember
) -> RestoredMember:
    """Raises `KvshimError`."""
    with dialog.bars() as progress, SuccessiveBars(progress) as bars:
        return run_cancellable(restore(plan, data_dir, new, bars.begin))
