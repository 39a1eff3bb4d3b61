"""`joined.json`: a joined node's view of its cluster until its store has one. Blocks."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final, Self

from kvshim.base.errors import os_errors_as
from kvshim.base.files import write_atomically
from kvshim.base.json_values import from_json
from kvshim.pb.kvshim.join_pb2 import JoinedMember
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.certificates import PkiError

JOINED_NAME: Final = "joined.json"


@dataclass(frozen=True, slots=True)
class Peer:
    """A member of the cluster, as `joined.json` keeps it."""

    id: int
    name: str
    peer_urls: tuple[str, ...]
    learner: bool
    spare: bool = False

    @classmethod
    def of(cls, member: Member | JoinedMember) -> Self:
        """The parts of a member that are kept."""
        return cls(member.id, member.name, tuple(member.peer_urls), member.learner, member.spare)


@dataclass(frozen=True, slots=True)
class Joined:
    """What a joined node knows of itself and the others, until its store has that information."""

    cluster_id: int
    member_id: int
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    members: tuple[Peer, ...]

    @classmethod
    def load(cls, data_dir: Path) -> Self | None:
        """Return None for a node that did not join by `kvshim join`. Raises `PkiError`."""
        path = data_dir / JOINED_NAME
        try:
            return from_json(cls, json.loads(path.read_bytes()))
        except FileNotFoundError:
            return None
        except OSError as error:
            raise PkiError(f"cannot read {path}: {error.strerror or error}") from None
        except ValueError:
            raise PkiError(
                f"{path} is damaged: restore it, or run `kvshim add-node --replace NAME` on a "
                "voter, and run the printed command here"
            ) from None

    def save(self, data_dir: Path) -> None:
        """Write the file. Raises `PkiError`."""
        path = data_dir / JOINED_NAME
        with os_errors_as(PkiError, f"cannot write {path}"):
            write_atomically(path, json.dumps(asdict(self), indent=1).encode() + b"\n")
