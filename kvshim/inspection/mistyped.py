"""Tells a mistyped name or namespace from one in which nothing was found."""

import difflib

from kvshim.base.text import shell
from kvshim.inspection.inspector import Inspector, Target
from kvshim.inspection.kubernetes.helm import Release, recorded_in
from kvshim.inspection.kubernetes.keys import Name, parse_key, resource_prefix
from kvshim.inspection.periods import Window
from kvshim.inspection.source import Selection, consistently


def name_hint(inspector: Inspector, target: Target, window: Window) -> list[str]:
    """A sentence if the namespace or the object is not known since the window began.

    It reads the newest state, since an older one may have to be rebuilt. Raises `KvshimError`.
    """
    return consistently(lambda: _hint(inspector, target, window))


def release_hint(inspector: Inspector, release: Release, window: Window) -> list[str]:
    """Like `name_hint`, for a Helm release."""
    prefix = inspector.prefix
    records = Selection(accepts=lambda key: recorded_in(parse_key(key, prefix)) == release)
    if consistently(lambda: _is_known(inspector, records, window)):
        return []
    return [f"No {release} is known in this period: check its name and -n with `helm list -A`."]


def _hint(inspector: Inspector, target: Target, window: Window) -> list[str]:
    name, space = target.name, target.name.namespace
    if space and not _is_known(inspector, inspector.select("", space).selection, window):
        advice = _advice(inspector, Name("namespaces", "", space))
        return [f"No namespace {space} is known in this period: {advice}"]
    if target.key is not None and not _is_known(inspector, target.selection, window):
        return [f"{name} did not exist in this period: {_advice(inspector, name)}"]
    return []


def _is_known(inspector: Inspector, keys: Selection, window: Window) -> bool:
    source = inspector.store or inspector.source
    reach, after = source.reach(), window.after.revision
    if next(source.state(reach.newest.revision).entries(keys), None):
        return True
    if not reach.has(after):
        source = inspector.source
        reach = source.reach()
    return next(source.changes(keys, after, reach.newest.revision), None) is not None


def _advice(inspector: Inspector, name: Name) -> str:
    if not name.resource:
        return "check it, or add --prefix."
    source, prefix = inspector.store or inspector.source, inspector.prefix
    keys = Selection.of_prefix(resource_prefix(name.resource, prefix=prefix))
    entries = source.state(source.reach().newest.revision).entries(keys)
    names = [parse_key(each.key, prefix) for each in entries]
    neighbours = (each.name for each in names if each.namespace == name.namespace)
    close = [str(each) for each in names if each.name == name.name]
    if close := close or difflib.get_close_matches(name.name, neighbours, n=1):
        return f"did you mean {close[0]}?"
    return f"`kvshim du {shell(name.resource)}` lists them."
