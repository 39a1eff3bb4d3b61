"""The results of etcd's tests, and those that need an explanation. Pure."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

ENDED = re.compile(r"^ *--- (PASS|FAIL|SKIP): (\S+) \(", re.M)

Verdicts = dict[str, str]
"""PASS, FAIL or SKIP by the name of a test or subtest, after its package."""


@dataclass(frozen=True, slots=True, order=True)
class Test:
    """One test function of etcd."""

    __test__ = False  # the class name looks like a test to pytest
    package: str
    name: str

    def __str__(self) -> str:
        return f"{self.package}/{self.name}"


def verdicts(test: Test, said: str) -> Verdicts:
    """The results of the test and its subtests, from its output. An unfinished test has failed."""
    ended = {f"{test.package}/{name}": verdict for verdict, name in ENDED.findall(said)}
    return {str(test): "FAIL", **ended}


def failures(ended: Verdicts) -> list[str]:
    """Tests that failed themselves, and not only because a subtest did."""
    failed = [name for name, verdict in ended.items() if verdict == "FAIL"]
    return [name for name in failed if not any(other.startswith(name + "/") for other in failed)]


def unexplained(ended: Verdicts, expected: Mapping[str, str]) -> list[str]:
    """Failures that are not in the table of exceptions."""
    return [name for name in failures(ended) if not any(part in expected for part in _path(name))]


def outdated(ended: Verdicts, expected: Mapping[str, str]) -> list[str]:
    """Exceptions that no longer fail, among the tests that ran."""
    return [name for name in expected if ended.get(name) == "PASS"]


def _path(name: str) -> Iterator[str]:
    """The name, and those of the tests that contain it."""
    while "/" in name:
        yield name
        name = name.rpartition("/")[0]
