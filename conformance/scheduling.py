"""Schedules the tests of these suites on pytest's workers (`--dist loadgroup`).

Each file is a group, so that a worker starts its servers once, unless a test has its own mark
`xdist_group`. `.ci/tests` runs the tests marked `alone` separately, without workers.
"""

from pathlib import Path

ON_REQUEST = {"--users": "conformance/users", "--real-cluster": "conformance/real_cluster"}
"""Suites that take minutes and need programs that CI lacks, by the option that collects each."""
LONG_FIRST = ("kubernetes", "undo", "api_elsewhere", "backup", "differential")
"""Suites to start first, by their folder. All others follow in pytest's order, and fill the
remaining time.
"""
CHAPTERS_APART = ("test_story_5", "test_story_6", "test_story_7", "test_story_8")
"""The Kubernetes tests make two groups, these and the others: the first three chapters share an API
server, and more than two groups would overload a machine.
"""


def group(path: Path, suite: str) -> str:
    """The group of a test in this file and suite."""
    if suite == "kubernetes":
        return "kubernetes-late" if path.name.startswith(CHAPTERS_APART) else "kubernetes-early"
    return f"{suite}-{path.stem}"


def rank(suite: str) -> int:
    """The position of a suite in the run."""
    return LONG_FIRST.index(suite) if suite in LONG_FIRST else len(LONG_FIRST)
