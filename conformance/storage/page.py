"""The section of docs/dev/suites.md about Kubernetes' storage tests, from the last run's logs.

`python -m conformance.storage.page` writes it.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path

from conformance import manual
from conformance.build import KUBERNETES_VERSION, TARGETS
from kvshim.base.version import ETCD_VERSION
from tests.support.datastore import BUILD_DIR, Kind

SUITES = TARGETS["storage-suites"]
LOGS = BUILD_DIR / f"{SUITES.name}-logs"

ENDED = re.compile(r"^ {4}--- (PASS|FAIL|SKIP): (\S+) \(", re.M)
LAYERS = {"TestStore": "its `etcd3` storage", "TestCacher": "its watch cache"}
KINDS = (Kind.ETCD, Kind.KVSHIM)

Verdicts = dict[str, str]
"""PASS, FAIL or SKIP by the name of the suite, below its layer."""

NOT_ON_THE_CACHE = {
    "RunTestWatchFromZero": "compacts within the cache's unexported history",
    "RunTestWatchResync": "compacts within the cache's unexported history",
    "RunTestWatchWithoutPrevKVReverseError": "not written for a cache",
    "RunTestListInconsistentContinuation": "not written for a cache",
    "RunTestListResourceVersionMatch": "not written for a cache",
    "RunTestGuaranteedUpdate": "changes the transformer of the underlying storage",
    "RunTestGuaranteedUpdateChecksStoredData": "changes the transformer of the underlying storage",
    "RunTestTransformationFailure": "changes the transformer of the underlying storage",
    "RunTestGetListWithErrorAggregation": "changes the transformer of the underlying storage",
    "RunTestGetListWithoutErrorAggregation": "changes the transformer of the underlying storage",
    "RunTestWatchError": "changes the transformer of the underlying storage",
    "RunTestWatchWithUnsafeDelete": "changes the transformer of the underlying storage",
    "RunWatchErrorIsBlockingFurtherEvents": "changes the transformer of the underlying storage",
    "RunTestWatchContextCancel": "expects the storage's own watcher type",
    "RunOptionalTestProgressNotify": "the cache sends its own bookmarks instead",
}
"""Suites that do not run on the cache, with reasons. All suites run on the storage itself."""

TITLE = "## Kubernetes' tests of its storage\n"

INTRODUCTION = f"""
`make conformance` runs the suites that `k8s.io/apiserver/pkg/storage/testing` exports, at the
version of kube-apiserver {KUBERNETES_VERSION} ([conformance/storage](../../conformance/storage)).
It fails if the results differ from this section.
"""

TABLE = """
| Kubernetes' suites for | pass on etcd {etcd} | pass on kvshim |
|---|---|---|
{passed}
"""


def log_of(kind: Kind) -> Path:
    """The output of the run on that datastore."""
    return LOGS / f"{kind.value}.log"


def verdicts(log: Path) -> Verdicts:
    """The result of each suite."""
    said = log.read_text(errors="replace")
    return {name: verdict for verdict, name in ENDED.findall(said)}


def section(results: Mapping[Kind, Verdicts]) -> str:
    """The title and all below it."""
    table = TABLE.format(etcd=ETCD_VERSION, passed="\n".join(_rows(results)))
    return TITLE + INTRODUCTION + table + "\n".join(_left_out()) + "\n"


def _rows(results: Mapping[Kind, Verdicts]) -> Iterator[str]:
    """How many suites passed of those that ran, and the names of those that did not."""
    for layer, title in LAYERS.items():
        cells = []
        for kind in KINDS:
            ended = {n: v for n, v in results[kind].items() if n.startswith(f"{layer}/")}
            bad = [f"`{name}`" for name, verdict in ended.items() if verdict != "PASS"]
            but = f", not {', '.join(sorted(bad))}" if bad else ""
            cells.append(f"{len(ended) - len(bad)} of {len(ended)}{but}")
        yield f"| {title} | {' | '.join(cells)} |"


def _left_out() -> Iterator[str]:
    """A line for each reason."""
    suites = defaultdict(list)
    for suite, why in NOT_ON_THE_CACHE.items():
        suites[why].append(f"`{suite}`")
    yield "\nNot run against the watch cache:\n"
    for why, names in suites.items():
        yield f"- {', '.join(names)}: {why}"


def shown() -> str:
    """What the page has of it."""
    return manual.shown(TITLE)


def main() -> None:
    manual.write(TITLE, section({kind: verdicts(log_of(kind)) for kind in KINDS}))


if __name__ == "__main__":
    main()
