"""`kvshim join --replace` prepares a machine to replace a member. Event loop.

The old member's files may be in any state. They are moved to `<data-dir>/backups`, and never
deleted. The caller has locked the directory.
"""

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.cluster.joining.joiner import (
    JoinFailed,
    TokenUnusable,
    ask_before_replacing,
    other_cluster,
)
from kvshim.cluster.joining.replacement import already_replaced
from kvshim.cluster.membership.joined import Joined
from kvshim.cluster.membership.member_calls import AddressCalls
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.files import Pki
from kvshim.pki.tokens import JoinToken
from kvshim.store.backend.kept_files import backup_name, make_folders, move_member
from kvshim.store.backend.member_file import read_member
from kvshim.store.backend.own_files import BACKUPS_NAME, OF_A_MEMBER, own_files


@dataclass(frozen=True, slots=True)
class ReplacedMember:
    member: Member | None = None
    """This has the name and the addresses. It is None if the cluster no longer lists them."""
    old_files: Path | None = None


async def prepare_replacement(
    data_dir: Path, address: str, token: JoinToken, old_id: int, calls: AddressCalls
) -> ReplacedMember:
    """Move the old files aside, once a voter has confirmed the token. Raises `KvshimError`."""
    owners = owners_of(data_dir)
    ids = {member_id for _, member_id in owners}
    try:
        cluster = await ask_before_replacing(address, token, old_id, calls)
    except TokenUnusable as error:
        if ids and old_id not in ids:
            # This may be a container's command, long after the replacement.
            return ReplacedMember()
        raise JoinFailed(str(error)) from None
    listed = {member.id: member for member in cluster.members.members}
    successor = next((member for member in listed.values() if member.replaces == old_id), None)
    if successor is not None:
        is_successor = ids == {successor.id}
        if is_successor or not _has_old_files(data_dir):
            return ReplacedMember(successor)
        raise already_replaced(successor)
    is_old_member = old_id in ids
    is_of_other_cluster = any(cluster_id != cluster.cluster_id for cluster_id, _ in owners)
    if not is_old_member and is_of_other_cluster:
        raise other_cluster(data_dir)
    if not is_old_member and (others := ids & listed.keys()):
        raise JoinFailed(
            f"data directory {data_dir} belongs to member {min(others):x}, but this command "
            f"replaces member {old_id:x}: run it on that member's machine, or on a new one"
        )
    kept = move_aside(data_dir) if _has_old_files(data_dir) else None
    return ReplacedMember(listed.get(old_id), kept)


def owners_of(data_dir: Path) -> set[tuple[int, int]]:
    """Return the ids of cluster and member in those files that can still be read."""
    owners = set()
    with suppress(KvshimError):
        owners.add(Pki.of(data_dir).owner())
    for read in (read_member, Joined.load):
        with suppress(KvshimError):
            if (recorded := read(data_dir)) is not None and recorded.cluster_id:
                owners.add((recorded.cluster_id, recorded.member_id))
    return owners


def _has_old_files(data_dir: Path) -> bool:
    """Return whether the directory holds files of a member.

    The key of an interrupted join does not count: the token may be bound to it.
    """
    pki = Pki.of(data_dir)
    files = {path for path in own_files(data_dir, *OF_A_MEMBER) if path.suffix != ".tmp"}
    return bool(files - {pki.folder, pki.joining_key_file})


def move_aside(data_dir: Path) -> Path:
    """Move a member's files into a new folder, and return that. Raises `JoinFailed`."""
    folder = backup_name(data_dir / BACKUPS_NAME)
    with os_errors_as(JoinFailed, f"cannot move the old member's files to {folder}"):
        make_folders(folder.parent, folder)
        move_member(data_dir, folder)
    return folder
