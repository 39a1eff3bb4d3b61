"""Random steps of KV: ranges, puts, deletes, transactions, compactions, and hashes after them."""

from random import Random
from typing import Any

from conformance.differential import keys
from conformance.differential.keys import chance
from conformance.differential.steps import Step, parts

BOUNDS = (
    "min_mod_revision",
    "max_mod_revision",
    "min_create_revision",
    "max_create_revision",
)
TARGETS = {
    "VERSION": "version",
    "CREATE": "create_revision",
    "MOD": "mod_revision",
    "VALUE": "value",
    "LEASE": "lease",
}
RESULTS = ("EQUAL", "GREATER", "LESS", "NOT_EQUAL")
OPS_MAX = 128


def range_request(random: Random) -> dict[str, Any]:
    request = keys.span(random)
    if chance(random, 30):
        request["limit"] = random.choice((1, 2, 3, 5, 100, -1))
    if chance(random, 35):
        request["revision"] = keys.revision(random)
    if chance(random, 35):
        request["sort_order"] = random.choice((0, 1, 2))
        request["sort_target"] = random.choice((0, 1, 2, 3, 4))
    if chance(random, 1):
        request[random.choice(("sort_order", "sort_target"))] = random.choice((3, 5, 9, -1))
    if chance(random, 15):
        for name in random.sample(BOUNDS, random.choice((1, 1, 2))):
            request[name] = keys.revision(random)
    return request | keys.flags(random, 12, "serializable", "keys_only", "count_only")


def put_request(random: Random) -> dict[str, Any]:
    request: dict[str, Any] = {"key": keys.key(random)}
    if chance(random, 90):
        request["value"] = keys.value(random)
    if chance(random, 20):
        request["lease"] = keys.lease(random)
    if chance(random, 5):
        request["ignore_value"] = True
        if chance(random, 80):
            request.pop("value", None)
    if chance(random, 5):
        request["ignore_lease"] = True
        if chance(random, 80):
            request.pop("lease", None)
    return request | keys.flags(random, 25, "prev_kv")


def delete_request(random: Random) -> dict[str, Any]:
    return keys.span(random) | keys.flags(random, 30, "prev_kv")


def compare(random: Random) -> dict[str, Any]:
    target = random.choice(list(TARGETS))
    made: dict[str, Any] = {"target": target, "result": random.choice(RESULTS)}
    if chance(random, 1):
        made["result"] = random.choice((4, -1))
    if chance(random, 1):
        made["target"] = random.choice((5, 77))
    made |= keys.span(random) if chance(random, 30) else {"key": keys.key(random)}
    operand = TARGETS[random.choice(list(TARGETS)) if chance(random, 3) else target]
    match operand:
        case "version":
            made[operand] = random.randrange(-1, 4)
        case "value":
            made[operand] = random.choice(("1", "2", "3", "x", ""))
        case "lease":
            made[operand] = keys.lease(random)
        case _:
            made[operand] = random.choice((keys.revision(random), 0))
    if chance(random, 3):
        del made[operand]
    return made


def operation(random: Random, depth: int) -> dict[str, Any]:
    kind = random.random()
    if kind < 0.33:
        return {"request_put": put_request(random)}
    if kind < 0.66:
        return {"request_range": range_request(random)}
    if kind < 0.90:
        return {"request_delete_range": delete_request(random)}
    if kind < 0.91:
        return {}
    return {"request_txn": txn_request(random, depth + 1)}


def txn_request(random: Random, depth: int = 0) -> dict[str, Any]:
    most = 4 if depth == 0 else 2
    request: dict[str, Any] = {}
    if compares := [compare(random) for _ in range(random.choice((0, 1, 1, 2)))]:
        request["compare"] = compares
    for branch in ("success", "failure"):
        count = random.randrange(most + 1) if depth < 3 else 0
        if operations := [operation(random, depth) for _ in range(count)]:
            request[branch] = operations
    if depth == 0:
        _remove_open_ends(request)
    if depth == 0 and chance(random, 0.3):
        least = {"request_range": {"key": "a", "count_only": True}}
        request["success"] = [least] * random.choice((OPS_MAX, OPS_MAX + 1))
    return request


def _remove_open_ends(request: dict[str, Any]) -> None:
    """Remove open ends from deletes in a transaction with puts. etcd's check for duplicate keys
    misses
    these, and the result ends or damages it (docs/differences.md)."""
    found = list(parts(request))
    if not any(name == "request_put" for _, name in found):
        return
    for place, name in found:
        if name == "request_delete_range" and place[name].get("range_end") == "\x00":
            place[name]["range_end"] = "\xff\xff"


def compaction(random: Random) -> Step:
    request = {"revision": keys.revision(random)} | keys.flags(random, 40, "physical")
    return {"call": "KV/Compact", "request": request}


def hash_kv(random: Random) -> Step:
    kind = random.random()
    if kind < 0.3:
        request = {}
    elif kind < 0.7:
        request = {"revision": keys.revision(random)}
    else:
        request = {"revision": {"$compacted": random.choice((0, 0, 1, 1, 2))}}
    return {"call": "Maintenance/HashKV", "request": request}


def range_stream(random: Random) -> Step:
    request = range_request(random)
    if chance(random, 80):
        for name in ("sort_order", "sort_target", *BOUNDS):
            request.pop(name, None)
    if request.get("sort_target"):
        request.pop("limit", None)  # etcd's count is wrong with a limit; see docs/differences.md
    return {"call": "KV/RangeStream", "request": request}


def too_large(random: Random) -> Step:
    size = random.choice((60_000, 200_000, 700_000))
    return {"call": "KV/Put", "request": {"key": "a", "value": {"$text": size}}}


def step(random: Random) -> Step:
    """A random call of KV."""
    kind = random.random() * 100
    if kind < 32:
        return {"call": "KV/Put", "request": put_request(random)}
    if kind < 57:
        return {"call": "KV/Range", "request": range_request(random)}
    if kind < 67:
        return {"call": "KV/DeleteRange", "request": delete_request(random)}
    if kind < 91:
        return {"call": "KV/Txn", "request": txn_request(random)}
    if kind < 94:
        return range_stream(random)
    if kind < 96:
        return compaction(random)
    if kind < 99.7:
        return hash_kv(random)
    return too_large(random)
