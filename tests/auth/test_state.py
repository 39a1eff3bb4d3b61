"""Permission checks agree with a model that asks each role about each key."""

import random
from contextlib import nullcontext
from itertools import combinations

import pytest

from kvshim.auth.state import NOBODY, ROOT, AuthState, CallerIdentity
from kvshim.base.errors import PermissionDenied, UserEmpty, UserNotFound
from kvshim.base.types import KeyRange
from kvshim.pb.etcd.auth_pb2 import Permission, Role, User

KEYS = [b"a", b"b", b"c", b"d", b"e"]
RANGES = list(combinations(KEYS, 2))
ROLES = ["one", "two", "three"]


def random_role(rng: random.Random) -> Role:
    return Role(
        keyPermission=[
            Permission(permType=rng.choice(Permission.Type.values()), key=start, range_end=end)
            for start, end in rng.sample(RANGES, rng.randrange(3))
        ]
    )


def permits(roles: list[Role], kind: int, start: bytes, end: bytes) -> bool:
    kinds = (kind, Permission.READWRITE)
    grants = [grant for role in roles for grant in role.keyPermission if grant.permType in kinds]
    asked = [key for key in KEYS if start <= key < end]
    return all(any(grant.key <= key < grant.range_end for grant in grants) for key in asked)


def denied_unless(allowed: bool):
    return nullcontext() if allowed else pytest.raises(PermissionDenied)


def test_user_may_do_exactly_what_its_present_roles_permit(seed: int):
    rng, state, roles = random.Random(seed), AuthState(enabled=True), {}
    for _ in range(100):
        change = {rng.choice(ROLES): random_role(rng) if rng.random() < 0.8 else None}
        held = rng.sample([*ROLES, ROOT], rng.randrange(3))
        state = state.changed({"ann": User(roles=held)}, change)
        roles |= change

        ann = CallerIdentity("ann", state.revision)
        own = [roles[name] for name in held if roles.get(name) is not None]
        with denied_unless(ROOT in held):
            state.check_admin(ann)
        for start, end in RANGES:
            with denied_unless(ROOT in held or permits(own, Permission.READ, start, end)):
                state.check_read(ann, KeyRange(start, end))
            with denied_unless(ROOT in held or permits(own, Permission.WRITE, start, end)):
                state.check_write(ann, KeyRange(start, end))


@pytest.mark.parametrize(
    ("caller", "error"),
    [(None, UserEmpty), (NOBODY, UserEmpty), (CallerIdentity("bob", 1), UserNotFound)],
)
def test_admin_must_be_a_known_user(caller: CallerIdentity | None, error: type[Exception]):
    with pytest.raises(error):
        AuthState(enabled=True).check_admin(caller)
