"""The seed of a test run, from which all random choices follow. A pytest plugin.

`--seed` sets it. `TEST_SEED` carries it from make, and on to the programs that tests start.
"""

import os
import random
import shlex
from collections.abc import Generator, Iterable

import hypothesis
import pytest
from hypothesis.internal.conjecture import providers

VARIABLE = "TEST_SEED"


def run_seed() -> int:
    """0, unless the run has another. A conftest.py is imported before `--seed` takes effect."""
    return int(os.environ.get(VARIABLE) or 0)


def seeds(count: int = 1, *, failed: Iterable[int] = ()) -> list[int]:
    """Values for a parameter `seed`: `count` from the run's seed on, and those that once failed."""
    return list(dict.fromkeys((*range(run_seed(), run_seed() + count), *failed)))


@pytest.fixture
def seed() -> int:
    """The run's seed. A parameter of the same name replaces it, also in the test's fixtures."""
    return run_seed()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--seed", type=int, default=run_seed(), help="the seed of all random choices")


def pytest_configure(config: pytest.Config) -> None:
    os.environ[VARIABLE] = str(config.getoption("--seed"))
    config.addinivalue_line("markers", "seeded: depends on --seed, as with `seed` or Hypothesis")
    # Examples must not depend on earlier runs or on the machine's load.
    hypothesis.settings.register_profile(
        "kvshim",
        database=None,
        derandomize=False,
        deadline=None,
        suppress_health_check=[hypothesis.HealthCheck.too_slow],
    )
    hypothesis.settings.load_profile("kvshim")
    # Hypothesis also draws from the literals of all loaded modules, and has no setting against it.
    # Any edit, or another selection of tests, would then change the examples of a seed.
    providers._get_local_constants = providers.Constants


def pytest_itemcollected(item: pytest.Function) -> None:
    if "seed" in item.fixturenames or hypothesis.is_hypothesis_test(item.obj):
        item.add_marker("seeded")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Function) -> None:
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    chosen = parameters.get("seed", run_seed())
    hypothesis.core.global_force_seed = chosen  # as --hypothesis-seed does for a whole run
    random.seed(f"{chosen} {item.name}")  # for jitter in the code under test


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Function,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed and item.get_closest_marker("seeded"):
        name = f"{item.parent.nodeid}::{item.name}"  # xdist appends the group to the item's own id
        report.sections.append(("to replay", f"pytest --seed={run_seed()} {shlex.quote(name)}"))
    return report
