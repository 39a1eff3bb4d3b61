"""The set-ups that a week can have, and how often a seed chooses each. Pure."""

from collections.abc import Collection
from enum import StrEnum
from functools import cache
from itertools import product
from math import prod


class Variant(StrEnum):
    """A difference from joined nodes with IPv4 addresses, plain clients and a backup folder."""

    FLAGS = "flags"
    AUTO = "auto"
    """As `FLAGS`, but an empty node joins by itself."""
    MIXED = "mixed"
    """The last member runs the previous release."""
    POSTGRES = "postgres"
    DNS = "dns"
    IPV6 = "ipv6"
    USERS = "users"
    NO_BACKUPS = "no-backups"
    BUCKET = "bucket"
    RARE_COMMITS = "5m"


SIZES = {"one": 1, "standby": 2, "pair": 2, "three": 3, "five": 5}
SHAPE_SHARES = {"one": 0.28, "standby": 0.14, "pair": 0.14, "three": 0.36, "five": 0.08}

DIMENSIONS: tuple[dict[Variant, float], ...] = (
    # how members are added
    {Variant.FLAGS: 0.3, Variant.AUTO: 0.25},
    # their releases
    {Variant.MIXED: 0.1},
    # addresses
    {Variant.DNS: 0.25, Variant.IPV6: 0.15},
    # clients
    {Variant.USERS: 0.3},
    # backups, or a database instead
    {Variant.POSTGRES: 0.26, Variant.NO_BACKUPS: 0.13, Variant.BUCKET: 0.26},
    # the commit interval
    {Variant.RARE_COMMITS: 0.25},
)
"""A week has at most one variant of each row, with this chance before conflicts are removed."""

SHARES_BY_SHAPE: dict[str, dict[Variant, float]] = {
    "one": {
        Variant.AUTO: 0,
        Variant.MIXED: 0,
        Variant.POSTGRES: 0.08,
        Variant.NO_BACKUPS: 0.7,
        Variant.BUCKET: 0.1,
    },
    "standby": {Variant.FLAGS: 0, Variant.AUTO: 0},
    "pair": {Variant.AUTO: 0},
    "five": {Variant.POSTGRES: 0},
}
"""Where a shape has other chances."""

CONFLICTS: dict[tuple[str, str], str] = {
    ("pair", Variant.NO_BACKUPS): "the backup destination is its tie-breaker",
    ("pair", Variant.POSTGRES): "front ends need no tie-breaker, so write standby for two",
    (Variant.POSTGRES, Variant.FLAGS): "front ends find each other through the database",
    (Variant.POSTGRES, Variant.AUTO): "front ends refuse it",
    (Variant.POSTGRES, Variant.RARE_COMMITS): "front ends always commit within a second",
}
"""Shapes and variants that cannot go together, and why."""


def with_implied(variants: Collection[Variant]) -> frozenset[Variant]:
    """Front ends refuse `--backup-to`."""
    return frozenset((*variants, Variant.NO_BACKUPS) if Variant.POSTGRES in variants else variants)


def why_impossible(shape: str, variants: Collection[Variant]) -> str:
    if len(set(variants)) < len(variants):
        return "name each variant only once"
    if {Variant.POSTGRES, Variant.NO_BACKUPS}.issubset(variants):
        return "postgres never has backups: omit no-backups"
    for dimension in DIMENSIONS:
        if len(rivals := [variant for variant in variants if variant in dimension]) > 1:
            return f"choose one of {' and '.join(rivals)}"
    for (first, second), reason in CONFLICTS.items():
        if {first, second} <= {shape, *variants}:
            return f"{first} cannot go with {second}: {reason}"
    return ""


@cache
def weighted(shape: str) -> dict[tuple[Variant, ...], float]:
    """The variants that a seed may choose for a shape, each with its share of all weeks."""
    rows = []
    for dimension in DIMENSIONS:
        own = SHARES_BY_SHAPE.get(shape, {})
        shares = {variant: own.get(variant, share) for variant, share in dimension.items()}
        assert sum(shares.values()) < 1, f"the chances of {shape} leave no default: {shares}"
        rows.append([(None, 1 - sum(shares.values())), *shares.items()])
    weights = {}
    for choices in product(*rows):
        variants = tuple(variant for variant, _ in choices if variant)
        if (weight := prod(share for _, share in choices)) and not why_impossible(shape, variants):
            weights[variants] = weight
    total = sum(weights.values())
    return {variants: SHAPE_SHARES[shape] * weight / total for variants, weight in weights.items()}
