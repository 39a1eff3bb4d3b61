"""Generates random sequences of requests, each from its own seed."""

from collections.abc import Callable
from random import Random

from conformance.differential import kv, others
from conformance.differential.keys import chance, remove_odd_ranges
from conformance.differential.steps import Sequence, Step

STEPS_MIN, STEPS_MAX = 20, 70

Maker = Callable[[Random], "Step | list[Step]"]

ABOUT: dict[str, tuple[float, tuple[tuple[float, Maker], ...]]] = {
    "keys": (52, ((95, kv.step), (5, others.lease))),
    "history": (
        12,
        ((60, kv.step), (15, kv.compaction), (20, kv.hash_kv), (5, others.lease)),
    ),
    "leases": (11, ((45, kv.step), (55, others.lease))),
    "watches": (12, ((62, kv.step), (8, others.lease), (30, others.watch))),
    "users": (4, ((45, kv.step), (10, others.lease), (40, others.auth), (5, others.login))),
    "cluster": (5, ((40, kv.step), (35, others.maintenance), (25, others.cluster))),
    "recipes": (4, ((25, kv.step), (15, others.lease), (60, others.recipes))),
}
"""For each subject of a sequence: its weight, and the weight of each kind of step in it."""


def sequence(seed: str) -> Sequence:
    """The sequence of a seed, which is the same on every machine."""
    random = Random(seed)
    about = random.choices(list(ABOUT), [weight for weight, _ in ABOUT.values()])[0]
    weights, makers = zip(*ABOUT[about][1], strict=True)
    steps: Sequence = others.auth_begin(random) if about == "users" else []
    length = random.randrange(STEPS_MIN, STEPS_MAX)
    while len(steps) < length:
        made = random.choices(makers, weights)[0](random)
        steps += made if isinstance(made, list) else [made]
    if about == "users":
        steps = [_as_somebody(random, step) for step in steps]
    return _without_returns(steps)


def _without_returns(steps: Sequence) -> Sequence:
    """Add no URLs twice. etcd derives a member's id from its URLs and the present second, so a
    member
    that is added again in the second of its removal is refused as removed."""
    seen: list[object] = []
    kept = []
    for step in steps:
        if step.get("call") == "Cluster/MemberAdd":
            urls = step["request"].get("peerURLs")
            if any(urls) and urls in seen:
                continue
            seen.append(urls)
        kept.append(step)
    return kept


def _as_somebody(random: Random, step: Step) -> Step:
    """Choose the caller: mostly root for administration, anybody else for other calls."""
    if step.get("call") in ("Auth/Authenticate", "Auth/AuthEnable"):
        return step
    remove_odd_ranges(step)
    if str(step.get("call", "")).startswith("Auth/"):
        who = "root" if chance(random, 85) else "ann"
    else:
        who = random.choice(("root", "ann", "ann", "bob", "nobody"))
    return {**step, "as": who}
