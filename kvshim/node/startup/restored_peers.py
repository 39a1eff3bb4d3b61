"""Adapts a restored member to the peer flags that it is started with. Runs before the node starts.

`kvshim restore` may not know those flags, so it lists the member at an address of its own choice
and creates a CA. The flags take precedence, as they do on a new node.
"""

from dataclasses import replace
from pathlib import Path

from kvshim.cluster.membership.identity import FIRST_INDEX
from kvshim.config.joiner_flags import advertised
from kvshim.config.model import Config
from kvshim.config.url import parse_url
from kvshim.logs import LogEvent, Logger
from kvshim.node.startup.storage import Storage
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.files import Pki
from kvshim.store.apply.members import removed_of
from kvshim.store.backend.member_file import Began, change_member, read_member
from kvshim.store.backend.own_files import PKI, remove_own
from raft.paths import exists


def needs_own_ca(config: Config) -> bool:
    """Does a restored member with these flags use a CA of its own?"""
    return config.client_tls.uses_cluster_ca or not config.peers_by_flags


def peer_urls_by_flags(config: Config, host: str) -> list[str]:
    """The peer URLs that the flags give a restored member on `host`; empty if they give none."""
    if config.advertise_peer_urls_given:
        urls = config.initial_advertise_peer_urls
        is_usable = not needs_own_ca(config) or all(url.tls for url in urls)
        return [str(url) for url in urls] if is_usable else []
    if config.peer_urls_given and not needs_own_ca(config):
        return advertised(config.listen_peer_urls, host).split(",")
    return []


def apply_peer_flags(storage: Storage, config: Config, directory: Path, logger: Logger) -> None:
    """Apply the peer flags to a restored member that has always been the only member."""
    note, members = read_member(directory), storage.members()
    if note is None or note.began not in (Began.RESTORED, Began.REHEARSED) or len(members) != 1:
        return
    with storage.store.read() as view:
        if removed_of(view):
            return
    [own], pki = members, Pki.of(directory)
    if storage.log.last_index == FIRST_INDEX:
        _list_at_flags(storage, config, own)
    # Keep a CA that was used for --client-tls: clients may hold its certificates.
    if pki.exists() and not needs_own_ca(config) and not exists(pki.client_ca_file):
        # With this record, `OwnAddress` treats a different address in the flags as a move.
        change_member(directory, lambda note: replace(note, peer_urls=tuple(own.peer_urls)))
        remove_own(directory, PKI)
        if config.initial_cluster_state.is_auto:  # the others join by themselves
            return
        logger.warn(
            LogEvent.SETTING_ADVICE,
            name="--peer-cert-file" if config.peer_tls.cert_file else "--listen-peer-urls",
            reason=(
                "the peer flags replace the CA that `kvshim restore` created, so the join commands "
                "that it printed no longer work: add members with `etcdctl member add`"
            ),
        )


def _list_at_flags(storage: Storage, config: Config, own: Member) -> None:
    """Change the store without a log entry, which is safe only while the log has none."""
    urls = peer_urls_by_flags(config, parse_url(own.peer_urls[0]).host)
    if urls and urls != list(own.peer_urls):
        own.peer_urls[:] = urls
        storage.name_sole_member(own)
        storage.backend.checkpointer.truncate()
