"""The section of docs/dev/suites.md about etcd's own tests: `python -m conformance.suites.page`."""

from collections import Counter
from collections.abc import Iterator, Mapping

from conformance import manual
from conformance.suites.exceptions import DIFFERENT, LEFT_OUT
from conformance.suites.run import runnable

TITLE = "## etcd's own tests\n"

TEXT = """
etcd publishes end-to-end tests, which start `etcd` and run `etcdctl` against it, and a history
checker. `make suites` and `make test-all` run both against kvshim, the checker on clusters whose
members are killed, partitioned or replaced. Of {run} tests
{passed} pass. [exceptions.py](../../conformance/suites/exceptions.py) lists the others:

| tests | why they fail, in whole or in part |
|---|---|
{different}

{left_out} more are not run on either etcd or kvshim, for the reasons below. Tests that embed the
server in their own process are not run either.

| tests | why |
|---|---|
{reasons}
"""


def section() -> str:
    """The title and everything below it."""
    run = len(runnable())
    different = {"/".join(name.split("/")[:2]) for name in DIFFERENT}
    return TITLE + TEXT.format(
        run=run,
        passed=run - len(different),
        different="\n".join(_rows(DIFFERENT)),
        left_out=len(LEFT_OUT),
        reasons="\n".join(_rows(LEFT_OUT)),
    )


def _rows(table: Mapping[str, str]) -> Iterator[str]:
    """A row for each reason, with the number of tests."""
    for why, count in Counter(table.values()).items():
        yield f"| {count} | {why} |"


def shown() -> str:
    """What the page has of it."""
    return manual.shown(TITLE)


def main() -> None:
    manual.write(TITLE, section())


if __name__ == "__main__":
    main()
