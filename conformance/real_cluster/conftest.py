"""The fixture `story`, which gives each test a lab of its own."""

import signal
from collections.abc import Iterator
from dataclasses import fields
from pathlib import Path

import pytest

from conformance.real_cluster import host
from conformance.real_cluster.base_disk import base_disk
from conformance.real_cluster.lab import Lab
from conformance.real_cluster.story import Options, Story

pytest.register_assert_rewrite(
    *(f"conformance.real_cluster.{name}" for name in ("production", "member_down", "real_k3s"))
)


def pytest_itemcollected(item: pytest.Item) -> None:
    """Each command has a time limit of its own, and the first run also fills the cache."""
    item.add_marker(pytest.mark.timeout(0))


@pytest.fixture
def disk() -> Path:
    """What each node starts from. A test file may override it."""
    host.require()
    return base_disk()


@pytest.fixture
def story(request: pytest.FixtureRequest, disk: Path) -> Iterator[Story]:
    name = request.node.name.removeprefix("test_").replace("_", "-")
    options = Options(*(request.config.getoption(field.name) for field in fields(Options)))
    before = host.kernel_settings()
    handler = signal.signal(signal.SIGTERM, signal.default_int_handler)  # clean up as after Ctrl-C
    try:
        with Lab(disk) as lab:
            yield Story(name, lab, options)
    finally:
        signal.signal(signal.SIGTERM, handler)
    assert host.kernel_settings() == before, "a setting of the host's kernel has changed"
