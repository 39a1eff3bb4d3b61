"""How a member starts: in a new cluster, by joining one, or with its existing data.

Called once, before anything runs. Data on disk takes precedence: bootstrap flags have an effect
only at the first start, as in etcd.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from kvshim.advice.findings import restore_advice
from kvshim.backup.layout.names import REHEARSAL
from kvshim.base.errors import StartupError
from kvshim.base.types import ClusterID
from kvshim.cluster.membership.identity import FIRST_INDEX, founding_id
from kvshim.cluster.membership.joined import Joined
from kvshim.config.checks import check_initial_cluster, same_addresses
from kvshim.config.model import ClusterState, Config
from kvshim.config.url import Url, parse_url
from kvshim.logs import Logger
from kvshim.node.startup.auto_start import Admitted, auto_start
from kvshim.node.startup.founding import wait_for_all
from kvshim.node.startup.initial_members import (
    Founder,
    InitialMembers,
    bootstrapped,
    first_name,
    initial_members,
)
from kvshim.node.startup.restored_peers import apply_peer_flags
from kvshim.node.startup.storage import Storage
from kvshim.node.startup.unprotected import refuse_unprotected
from kvshim.pb.kvshim.member_pb2 import ClusterInfo, Member
from kvshim.pki.files import Pki
from kvshim.recovery.comparison.cluster_info import NoMemberAnswered, ask_cluster, wait_for_cluster
from kvshim.recovery.directory.start_check import DataDirContents
from kvshim.store.backend.member_file import Began, MemberNote, change_member, read_member
from kvshim.store.backend.repairs import Part, begin_repair, end_repair, recorded_repairs
from raft.types import MemberId


@dataclass(frozen=True, slots=True)
class Formation:
    """The member and cluster that own the data.

    `others` are the members to connect to while the store does not list them yet: a member that
    joins gets the list with its first snapshot.
    """

    member_id: MemberId
    cluster_id: ClusterID
    others: Sequence[Member] = ()


async def form(storage: Storage, config: Config, directory: Path, logger: Logger) -> Formation:
    """Find or create the identity of the data. Raises `StartupError`."""
    formation = await _form(storage, config, directory, logger)
    storage.record_start()
    return formation


async def _form(storage: Storage, config: Config, directory: Path, logger: Logger) -> Formation:
    """Start according to the directory's contents, which `check_start` has accepted."""
    log = storage.log
    own = MemberId(log.member_id), ClusterID(log.cluster_id)
    match storage.found:
        case DataDirContents.MEMBER | DataDirContents.LOG_ALONE:
            _complete(storage, config, directory)
            if storage.found is DataDirContents.LOG_ALONE:
                _record_rebuild(storage, directory)
            apply_peer_flags(storage, config, directory, logger)
            await _wait_if_just_restored(storage, config, directory, logger)
            return Formation(*own)
        case DataDirContents.IMPORTED:
            return await _begin_alone(storage, config, directory, logger)
        case DataDirContents.JOINED | DataDirContents.WAITING if (
            joined := _joined(directory)
        ) is not None:
            storage.begin_joining(joined.cluster_id, joined.member_id)
            return Formation(
                MemberId(joined.member_id), ClusterID(joined.cluster_id), _introduced(joined)
            )
        case DataDirContents.WAITING if _is_listed_with_auto(config):
            async with auto_start(config, directory, logger) as start:
                return Formation(*own, await start.members_of(log.cluster_id, log.member_id))
        case DataDirContents.WAITING:
            infos = await wait_for_cluster(_others(config), config, directory, logger)
            return Formation(*own, infos[0].members.members)
        case _:
            has_founded_alone = len(storage.members()) == 1
            if has_founded_alone and len(config.initial_cluster) == 1:
                # Its first start failed, and the flags may already be those meant for restarts.
                config = replace(config, initial_cluster_state=ClusterState.NEW)
            check_initial_cluster(config)
            if config.initial_cluster_state is ClusterState.EXISTING:
                return await _join(storage, config, directory, logger)
            if config.initial_cluster_state.is_auto:
                return await _join_or_found(storage, config, directory, logger)
            return await _found(storage, config, directory, logger)


def _is_listed_with_auto(config: Config) -> bool:
    """A member that has an identity also starts if the list has dropped it."""
    return config.initial_cluster_state.is_auto and config.name in dict(config.initial_cluster)


async def _wait_if_just_restored(
    storage: Storage, config: Config, directory: Path, logger: Logger
) -> None:
    """etcd is restored on every member, but here that would make a cluster of each."""
    is_first_run = _is_listed_with_auto(config) and storage.log.last_index == FIRST_INDEX
    if is_first_run and (read_member(directory) or MemberNote()).began is Began.RESTORED:
        async with auto_start(config, directory, logger) as start:
            await start.until_no_other_runs()


def _complete(storage: Storage, config: Config, directory: Path) -> None:
    """Add the member list to a store that has none: a rebuilt one, or one from an old version."""
    if storage.members():
        return
    log = storage.log
    if storage.found is DataDirContents.LOG_ALONE and log.first_index > 1:
        note = read_member(directory) or MemberNote()
        members = _remembered(config, log.member_id, note)
        storage.store_initial_members(log.cluster_id, members, founding_id(members, note.founders))
    else:
        storage.name_sole_member(_member(config, MemberId(log.member_id)))


def _record_rebuild(storage: Storage, directory: Path) -> None:
    """Record that the store was rebuilt from the log, unless a repair is unfinished.

    An unfinished repair may have raised an alarm, so the running node ends that one.
    """
    if all(repair.action for repair in recorded_repairs(directory) if repair.part is Part.STORE):
        begin_repair(directory, Part.STORE, f"{storage.backend.path} is missing or empty")
        end_repair(directory, Part.STORE, "rebuilt the store from the log")


def _joined(directory: Path) -> Joined | None:
    """`joined.json`, if `kvshim join` created this data directory."""
    joined = Joined.load(directory)
    return joined if joined is not None and Pki.of(directory).exists() else None


def _introduced(joined: Joined) -> list[Member]:
    return [
        Member(
            id=peer.id,
            name=peer.name,
            peer_urls=peer.peer_urls,
            learner=peer.learner,
            managed=peer.id == joined.member_id,
            spare=peer.spare,
        )
        for peer in joined.members
    ]


def _require_certificate(config: Config) -> None:
    """Raise `StartupError` if the flags ask for TLS between members and name no certificate.

    A member that joined by `kvshim join` has its certificate in its data directory.
    """
    if any(url.tls for url in config.listen_peer_urls) and not config.peer_tls.available:
        raise StartupError(
            "an https:// URL in --listen-peer-urls requires --peer-cert-file and --peer-key-file. "
            "If this node was added with `kvshim join`, its data is missing from "
            f"{config.data_dir}: mount its disk, or if the data is lost, replace the member "
            "with `kvshim add-node --replace NAME`"
        )


async def _found(storage: Storage, config: Config, directory: Path, logger: Logger) -> Formation:
    """Bootstrap a new cluster with all members that the flags list."""
    _require_certificate(config)
    refuse_unprotected(config)
    return await _begin(storage, config, directory, logger)


async def _join_or_found(
    storage: Storage, config: Config, directory: Path, logger: Logger
) -> Formation:
    async with auto_start(config, directory, logger) as start:
        outcome = await start.join_or_found()
    if not isinstance(outcome, Admitted):
        refuse_unprotected(config)
        return _bootstrap(storage, initial_members(config), outcome, directory)
    storage.begin_joining(outcome.cluster_id, outcome.member_id)
    return Formation(MemberId(outcome.member_id), ClusterID(outcome.cluster_id), outcome.members)


async def _begin(storage: Storage, config: Config, directory: Path, logger: Logger) -> Formation:
    initial = initial_members(config)
    founders = await wait_for_all(initial, config, directory, logger)
    return _bootstrap(storage, initial, founders, directory)


def _bootstrap(
    storage: Storage, initial: InitialMembers, founders: Mapping[int, int], directory: Path
) -> Formation:
    storage.data_dir.refuse_if_covered()
    change_member(directory, lambda note: replace(note, founders=founders))
    members = initial.members()
    storage.begin_cluster(
        initial.cluster_id, initial.own.member_id, members, founding_id(members, founders)
    )
    return Formation(MemberId(initial.own.member_id), ClusterID(initial.cluster_id))


async def _begin_alone(
    storage: Storage, config: Config, directory: Path, logger: Logger
) -> Formation:
    """Bootstrap a new cluster on imported data, which other initial members would lack."""
    if config.initial_cluster_state.is_auto:
        check_initial_cluster(config)
        async with auto_start(config, directory, logger) as start:
            if config.name == first_name(config):
                await start.until_no_other_runs()
            else:  # a template may have imported on each member, and silence does not rule that out
                await start.until_others_are_empty()
        own = tuple(entry for entry in config.initial_cluster if entry[0] == config.name)
        config = replace(config, initial_cluster=own)
    if _joined(directory) is not None or len(config.initial_cluster) > 1:
        raise StartupError(
            f"the data in {config.data_dir} was imported, so the cluster must start with this "
            "member alone: list no other member in --initial-cluster, and add the others once it "
            "is running"
        )
    check_initial_cluster(replace(config, initial_cluster_state=ClusterState.NEW))
    with storage.store.read() as view:
        if view.meta(REHEARSAL):  # the real cluster's flags would give it that cluster's id
            config = replace(config, initial_cluster_given=False)
    return await _begin(storage, config, directory, logger)


def _remembered(config: Config, own_id: int, note: MemberNote) -> list[Member]:
    """The initial members of a cluster whose log exists without its store. Raises `StartupError`.

    A sole member keeps its id, even if its addresses have changed. The flags may have changed too,
    and must not make a sole voter of one of several founders.
    """
    members = initial_members(config).members()
    if config.initial_cluster_state.is_auto and note.founders:  # the list grows with the cluster
        members = [member for member in members if member.id in note.founders]
    if len(members) == 1 and len(note.founders) <= 1:
        own = _member(config, own_id)
        if note.peer_urls and not config.advertise_peer_urls_given:
            own.peer_urls[:] = note.peer_urls  # it binds them before it replays the log
        return [own]
    lists_all_founders = {own_id, *note.founders} <= {member.id for member in members}
    if not lists_all_founders:
        raise StartupError(
            f"the store in {config.data_dir} is missing, and --initial-cluster does not list the "
            "cluster's initial members: pass the original --initial-cluster, even if their "
            "addresses have changed since"
        )
    return members


async def _join(storage: Storage, config: Config, directory: Path, logger: Logger) -> Formation:
    """Join a cluster that lists this member's peer addresses (`etcdctl member add`)."""
    _require_certificate(config)
    try:
        infos = await ask_cluster(_others(config), config, directory, logger)
    except NoMemberAnswered as error:
        restore = restore_advice(config, has_files=True)  # this start has created an empty store
        raise NoMemberAnswered(
            f"{error}. {config.data_dir} contains no data: check that this member's disk is"
            " mounted, and that the other members are running"
        ).with_advice(restore) from None
    urls = tuple(sorted(map(str, config.initial_advertise_peer_urls)))
    added: tuple[ClusterInfo, int] | None = None
    for info in infos:  # one member may lag behind the others
        for member in info.members.members:
            if _is_at(member, config.initial_advertise_peer_urls):
                if member.name:
                    own = Founder(config.name, member.id, urls)
                    raise StartupError(bootstrapped(own, config.data_dir))
                added = info, member.id
    if added is None:
        raise StartupError(
            f"the cluster has no member with peer URL {','.join(urls)}: add it first with `etcdctl "
            "member add`"
        )
    info, member_id = added
    storage.begin_joining(info.cluster_id, member_id)
    return Formation(MemberId(member_id), ClusterID(info.cluster_id), info.members.members)


def _is_at(member: Member, urls: Sequence[Url]) -> bool:
    try:
        return same_addresses(map(parse_url, member.peer_urls), urls)
    except ValueError:  # not an address that a flag could name
        return False


def _others(config: Config) -> list[Url]:
    return [url for name, urls in config.initial_cluster if name != config.name for url in urls]


def _member(config: Config, member_id: int) -> Member:
    return Member(
        id=member_id,
        name=config.name,
        peer_urls=[str(url) for url in config.initial_advertise_peer_urls],
        client_urls=[str(url) for url in config.advertise_client_urls],
    )
