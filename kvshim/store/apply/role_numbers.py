"""The numbers of voters and standbys that the cluster wants, as replicated state. Apply thread.

They belong to the cluster and not to a node: every leader uses the same numbers.
"""

from typing import Final

from kvshim.config.role_numbers import RoleNumbers
from kvshim.pb.kvshim import member_pb2 as pb
from kvshim.store.apply.members import ReadsMeta, WritesMeta
from kvshim.store.apply.outcome import Applied

META_NAME: Final = "role_numbers"


def role_numbers_of(view: ReadsMeta) -> RoleNumbers | None:
    """The numbers, or None if none were set."""
    kept = view.meta(META_NAME)
    if kept is None:
        return None
    numbers = pb.RoleNumbers.FromString(kept)
    return RoleNumbers(numbers.voters, numbers.standbys)


def apply_role_numbers(batch: WritesMeta, request: pb.RoleNumbersRequest) -> Applied:
    """Set the numbers. With `first`, set them only if there are none."""
    kept = batch.meta(META_NAME)
    if kept is not None and request.first:
        return Applied(pb.RoleNumbersResponse(numbers=pb.RoleNumbers.FromString(kept)))
    batch.meta_put(META_NAME, request.numbers.SerializeToString())
    return Applied(pb.RoleNumbersResponse(numbers=request.numbers))
