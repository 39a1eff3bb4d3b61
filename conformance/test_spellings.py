"""The real etcd starts on the spellings that kvshim accepts for its sake, and reads them alike."""

import functools
import json
import subprocess
import tempfile
from pathlib import Path

import pytest

from conformance.build import TARGETS, binary, build
from tests.config.spellings import EQUAL_ADDRESSES, SPELLINGS, command_line, naming

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module", autouse=True)
def _built() -> None:
    build(TARGETS["etcd"])


@functools.cache
def settings_of(spelling: str) -> dict[str, object]:
    """The settings that etcd logs, once it has formed its cluster."""
    with tempfile.TemporaryDirectory() as where:
        argv, environ = command_line(spelling, Path(where))
        command = [binary("etcd"), *argv]
        with subprocess.Popen(command, cwd=where, env=environ, stderr=subprocess.PIPE) as etcd:
            assert etcd.stderr is not None
            lines = []
            try:
                for line in etcd.stderr:
                    lines.append(line)
                    if b"now serving peer/client/metrics" in line:
                        break
                else:
                    pytest.fail(f"etcd does not start: {lines[-12:]}")
            finally:
                etcd.kill()
    (logged,) = (json.loads(line) for line in lines if b'"starting an etcd server"' in line)
    return {name: value for name, value in logged.items() if name != "ts"}


@pytest.mark.parametrize(("spelling", "usual"), SPELLINGS.items())
def test_etcd_reads_the_spelling_as_the_usual_one(spelling: str, usual: str):
    assert settings_of(spelling) == settings_of(usual)


@pytest.mark.parametrize(("advertised", "named"), EQUAL_ADDRESSES)
def test_etcd_takes_the_addresses_for_equal(advertised: str, named: str):
    assert settings_of(naming(advertised, named))["initial-advertise-peer-urls"] == [advertised]
