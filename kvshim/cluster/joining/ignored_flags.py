"""Warnings about peer flags that a member's data overrides. Event loop.

A cluster of several members that was formed by flags gets none: as in etcd, its `--initial-*` flags
apply only to the first start, and usually stay in its configuration.
"""

from collections.abc import Iterator, Sequence

from kvshim.base.text import shell
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.peer_addresses import usable
from kvshim.config.checks import addresses_differ
from kvshim.config.joiner_flags import peer_tls_flags
from kvshim.config.model import Config
from kvshim.config.url import parse_url
from kvshim.logs import LogEvent
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.files import Pki
from kvshim.store.backend.member_file import read_member


def warn_of_ignored_flags(context: MemberContext) -> None:
    """Log each such flag. Call this before `OwnAddress` records the addresses of this start."""
    if not context.config.datastore_endpoint:
        for name, reason in _ignored(context):
            context.logger.warn(LogEvent.FLAG_NO_EFFECT, name=name, reason=reason)


def _ignored(context: MemberContext) -> Iterator[tuple[str, str]]:
    config, members, own = context.config, context.registry.members, context.registry.own
    pki = Pki.of(context.data_dir)
    if pki.exists() and (names := peer_tls_flags(config)):
        advice = "remove these flags"
        if len(members) == 1 and not config.client_tls.uses_cluster_ca:
            advice += f", or to use them, stop the node and move {pki.folder} elsewhere"
        yield ", ".join(names), f"this cluster has its own CA for peer traffic: {advice}"
    if not pki.exists() and len(members) > 1:
        return
    others_join = config.initial_cluster_state.is_auto and not pki.exists()
    if not others_join and (non_members := _non_members(config, members)):
        advice = "kvshim add-node" if pki.exists() else "etcdctl member add"
        yield (
            "--initial-cluster",
            "this node already has data, and its cluster does not include "
            f"{', '.join(non_members)}: add each with `{advice}` and start it on an empty data "
            "directory",
        )
    if own is not None and _keeps_other_address(context, own):
        wanted = ",".join(map(str, config.initial_advertise_peer_urls))
        yield (
            "--initial-advertise-peer-urls",
            f"the cluster lists this member at {','.join(own.peer_urls)}: correct the flag, or "
            f"run `etcdctl member update {own.id:x} --peer-urls={shell(wanted)}`",
        )


def _non_members(config: Config, members: Sequence[Member]) -> list[str]:
    """The other names in --initial-cluster that belong to no member."""
    names = {config.name, *(member.name for member in members)}
    listed = {url for member in members for url in member.peer_urls}
    return [
        name
        for name, urls in config.initial_cluster
        if name not in names and listed.isdisjoint(map(str, urls))
    ]


def _keeps_other_address(context: MemberContext, own: Member) -> bool:
    """Does the flag differ from the member list, without this being a move (`OwnAddress`)?"""
    config, note = context.config, read_member(context.data_dir)
    urls = config.initial_advertise_peer_urls
    if not config.advertise_peer_urls_given:
        return False
    has_changed = note is not None and set(note.peer_urls) not in (set(), set(map(str, urls)))
    if has_changed and usable(urls, own):
        return False
    try:
        return addresses_differ([parse_url(url) for url in own.peer_urls], urls)
    except ValueError:  # not an address that a flag could name
        return True
