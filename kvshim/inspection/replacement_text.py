"""Words a `ReplacementLoss`, with what is hardest to get back first. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from kvshim.inspection.kubernetes.noise import ALLOCATIONS, ROUTINE_RESOURCES
from kvshim.inspection.replacement_loss import AffectedKeys, Effect, ReplacementLoss

_COLUMNS: Final = 100
_FIRST: Final = ("persistentvolumes", "persistentvolumeclaims", "secrets")
_LAST: Final = (*ROUTINE_RESOURCES, *ALLOCATIONS)
_BRIEF_LINES: Final = {Effect.REMOVED: 5, Effect.CHANGED: 4, Effect.ADDED: 2}
"""Each of `_FIRST` that loses data gets a line of its own."""

_TITLES: Final = {
    Effect.REMOVED: "Keys that only this node has, which would be lost",
    Effect.CHANGED: "Keys whose value on this node would be replaced",
    Effect.ADDED: "Keys that this node has deleted or never had, which would be added",
}
_TITLES_IF_CONTINUED: Final = {
    Effect.REMOVED: "Keys of this node that those later writes delete",
    Effect.CHANGED: "Keys of this node that those later writes change",
}


def full_lines(loss: ReplacementLoss) -> Iterator[str]:
    """For a dry run: a line for each resource."""
    yield (
        f"This node is at revision {loss.own_revision}, and the data to restore at revision"
        f" {loss.new_revision}."
    )
    yield from _lines(loss, {})
    if loss.effects and not loss.is_continued and loss.new_revision > loss.own_revision:
        yield "A higher revision does not prove that the data to restore has this node's writes."
    yield "Not compared: other members, leases, users and roles, and any writes from now on."


def brief_lines(loss: ReplacementLoss) -> Iterator[str]:
    """For a question: few enough lines to stay on the screen with it."""
    return _lines(loss, _BRIEF_LINES)


def _lines(loss: ReplacementLoss, lines_max: Mapping[Effect, int]) -> Iterator[str]:
    if loss.is_continued and loss.effects:
        yield "The data to restore has this node's writes, followed by later ones."
    for effect, title in (_TITLES_IF_CONTINUED if loss.is_continued else _TITLES).items():
        if resources := loss.effects.get(effect):
            yield f"{title}: {sum(keys.count for keys in resources.values())}"
            yield from _resource_lines(resources, lines_max.get(effect))
    if loss.unretained:
        yield (
            "Warning: these volumes would lose the reclaim policy Retain, so deleting their claims"
            f" would delete their data: {', '.join(loss.unretained)}."
        )
    if loss.loses_login:
        yield "Warning: the data to restore requires no login: run `etcdctl auth enable` again."
    if loss.doubt:
        yield f"This node may lose writes that could not be compared: {loss.doubt}."
    elif not loss.effects:
        yield "This node would lose no key: the data to restore equals its own, or continues it."
    if not loss.is_continued and any(map(any, loss.effects.values())):
        yield "`kvshim diff` lists each change. To get back only some objects, use `kvshim undo`."


def _resource_lines(resources: Mapping[str, AffectedKeys], lines_max: int | None) -> Iterator[str]:
    """With a limit, routine writes and the resources beyond it share the last line."""
    ordered = sorted(resources, key=lambda each: (_rank(each), -resources[each].count, each))
    shown = len(ordered)
    if lines_max is not None:
        notable = sum(each not in _LAST for each in ordered)
        shown = notable if notable == shown <= lines_max else min(notable, lines_max - 1)
    for resource in ordered[:shown]:
        keys = resources[resource]
        if resource or lines_max is not None:
            yield _resource_line(resource, keys)
        else:
            yield from (f"  {name}" for name in keys.examples)
            if more := keys.count - len(keys.examples):
                yield f"  and {more} more"
    if rest := [(each or "other keys", resources[each].count) for each in ordered[shown:]]:
        yield _fitted("  ", [(f"{each}: {count}", count) for each, count in rest], "; ")


def _rank(resource: str) -> int:
    """Storage drivers have resources of their own, such as volumes.longhorn.io."""
    if resource in _FIRST:
        return _FIRST.index(resource)
    if "volume" in resource.partition(".")[0]:
        return len(_FIRST)
    return len(_FIRST) + 1 + (resource in _LAST)


def _resource_line(resource: str, keys: AffectedKeys) -> str:
    """The count in each namespace, and the names too if all fit."""
    if not resource:
        more = [("", keys.count - len(keys.examples))] * (keys.count > len(keys.examples))
        return _fitted("  ", [*((name.name, 1) for name in keys.examples), *more])
    counts, named = [], []
    for namespace, count in keys.by_namespace.most_common():
        counts.append((text := f"{count} in {namespace}" if namespace else str(count), count))
        names = (each.name for each in keys.examples if each.namespace == namespace)
        named.append(f"{text} ({', '.join(names)})")
    line = f"  {resource}: {', '.join(named)}"
    if len(keys.examples) == keys.count and len(line) <= _COLUMNS:
        return line
    return _fitted(f"  {resource}: ", counts)


def _fitted(head: str, parts: Sequence[tuple[str, int]], separator: str = ", ") -> str:
    """The parts that fit a line, and the count of the rest. Each part is a text and its count."""
    line = head + parts[0][0]
    for at, (text, _) in enumerate(parts[1:], 1):
        if not text or len(line + separator + text) > _COLUMNS:
            return f"{line}{separator}and {sum(count for _, count in parts[at:])} more"
        line += separator + text
    return line
