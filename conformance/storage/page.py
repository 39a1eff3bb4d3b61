"""The section of docs/dev/suites.md about Kubernetes' storage tests, from the last run's logs.

`python -m conformance.storage.page` writes it, and with TEST_KUBERNETES=1.38 that release's.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path

from conformance import manual
from conformance.build import TARGETS, TESTED_KUBERNETES, TESTED_MINOR
from tests.support.datastore import BUILD_DIR, Kind

SUITES = TARGETS[f"storage-suites{TESTED_KUBERNETES.suffix}"]
LOGS = BUILD_DIR / f"{SUITES.name}-logs"

ENDED = re.compile(r"^ {4}--- (PASS|FAIL|SKIP): (\S+) \(", re.M)
LAYERS = {"TestStore": "its `etcd3` storage", "TestCacher": "its watch cache"}
KINDS = (Kind.ETCD, Kind.KVSHIM)

Verdicts = dict[str, str]
"""PASS, FAIL or SKIP by the name of the suite, below its layer."""

NOT_ON_THE_CACHE = {
    "RunTestWatchFromZero": "compacts within the cache's unexported history",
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

NOT_ON_THE_CACHE_OF_138 = {
    "RunTestWatchResync": "compacts within the cache's unexported history",
    "RunTestWatchWithoutPrevKVReverseError": "not written for a cache",
}

TITLE = {
    "1.37": "## Kubernetes' tests of its storage\n",
    "1.38": "## Kubernetes 1.38\n",
}[TESTED_MINOR]

INTRODUCTION = {
    "1.37": """
`make conformance` runs the suites that `k8s.io/apiserver/pkg/storage/testing` exports, at the
version of kube-apiserver 1.37.2 ([conformance/storage](../../conformance/storage)). It fails if the
results differ from this section.
""",
    "1.38": """
`make test-all PART=kubernetes-1.38` runs [conformance/kubernetes](../../conformance/kubernetes) on
kube-apiserver 1.38.0-rc.0, and the storage suites of `k8s.io/apiserver` 0.38.0. It also reads
compressed objects with `kvshim show`, and copies a running node's data directory with kubeadm's
function. `TEST_KUBERNETES=1.38` selects the same
programs for a plain `pytest`.
""",
}[TESTED_MINOR]

TABLE = """
| Kubernetes' suites for | pass on etcd 3.7.3 | pass on kvshim |
|---|---|---|
{passed}
"""


def not_on_the_cache() -> dict[str, str]:
    """The suites of the tested release that do not run on the cache, with reasons."""
    return NOT_ON_THE_CACHE | (NOT_ON_THE_CACHE_OF_138 if TESTED_MINOR == "1.38" else {})


def log_of(kind: Kind) -> Path:
    """The output of the run on that datastore."""
    return LOGS / f"{kind.value}.log"


def verdicts(log: Path) -> Verdicts:
    """The result of each suite."""
    said = log.read_text(errors="replace")
    return {name: verdict for verdict, name in ENDED.findall(said)}


def section(results: Mapping[Kind, Verdicts]) -> str:
    """The title and all below it."""
    table = TABLE.format(passed="\n".join(_rows(results)))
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
    is_138 = TESTED_MINOR == "1.38"
    for suite, why in (NOT_ON_THE_CACHE_OF_138 if is_138 else NOT_ON_THE_CACHE).items():
        suites[why].append(f"`{suite}`")
    yield f"\nNot run against the watch cache{', besides those above' if is_138 else ''}:\n"
    for why, names in suites.items():
        yield f"- {', '.join(names)}: {why}"


def shown() -> str:
    """What the page has of it."""
    return manual.shown(TITLE)


def main() -> None:
    manual.write(TITLE, section({kind: verdicts(log_of(kind)) for kind in KINDS}))


if __name__ == "__main__":
    main()
