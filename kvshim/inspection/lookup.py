"""One object, as it is or as it was."""

from dataclasses import dataclass

from kvshim.base.errors import KvshimError
from kvshim.base.text import shell
from kvshim.base.types import KeyValue
from kvshim.inspection.inspector import BadName, Inspector, Target
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.values import Value
from kvshim.inspection.periods import When
from kvshim.inspection.source import Moment, Reach, consistently


class NotFound(KvshimError):
    """The key does not exist at that moment."""


@dataclass(frozen=True, slots=True)
class Found:
    reach: Reach
    moment: Moment
    name: Name
    stored: KeyValue
    """Its value is the stored bytes, in which Secrets are not hidden."""
    value: Value


def look_up(inspector: Inspector, target: Target, when: When) -> Found:
    """Raises `NotFound`, `BadName`, and other `KvshimError`."""
    if (key := target.key) is None:
        raise BadName(
            f"{target.name} is not a single object: add its name, as in {target.name}/NAME. To list"
            f" the names, run `kvshim du {shell(target.name.resource)} --by key`"
        )

    def read() -> Found:
        source, reach, moment = inspector.locate(when)
        stored = source.state(moment.revision).get(key)
        if stored is None:
            advice = _advice(inspector, target, moment)
            raise reach.error(NotFound, f"{target.name} does not exist at {moment}: {advice}")
        value = inspector.decoder.decode(key, stored.value)
        return Found(reach, moment, target.name, stored, value)

    return consistently(read)


def _advice(inspector: Inspector, target: Target, moment: Moment) -> str:
    """Only the store is searched for a deletion: in backups that may take a minute."""
    if inspector.store is not None:
        for change in inspector.store.changes(target.selection, 0, moment.revision):
            before = change.revision - 1
            return (
                f"it was deleted at {Moment(change.revision, change.time_ms)}; for its last"
                f" version, pass --revision {before}"
            )
    return f"check the name, or look for it with `kvshim history {shell(target.name)}`"
