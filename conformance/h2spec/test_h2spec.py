"""h2spec, a test suite for RFC 7540 and RFC 7541, on a node's client port, plain and with TLS.

All tests run, the strict ones too. Expected failures are listed here with their reasons, and must
occur: an outdated reason fails the test.
"""

import subprocess
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

import pytest

from conformance.build import TARGETS, binary, build
from tests.support.datastore import Datastore, Kind
from tests.support.ports import free_ports

SUITES = ("generic", "http2", "hpack")
TESTS = 146
TIMEOUT_SECONDS = 5
"""Limit for one answer. h2spec's default of 2 s is short for a busy machine."""

PLAIN, TLS = "plain", "TLS"
# On a port for both protocols, bytes without HTTP/2's preface are HTTP/1.1. They get a 400 in that
# protocol, and the connection is closed. h2spec expects nothing, or frames.
NOT_THE_PREFACE = ("http2/3.5", "Sends invalid connection preface")
ALLOWED = {PLAIN: {NOT_THE_PREFACE}, TLS: set()}
"""By listener: package and name of the tests that may fail."""


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, int]]:
    """A node that serves the same with and without TLS."""
    build(TARGETS["h2spec"])
    plain, secure = free_ports(2)
    urls = f"http://127.0.0.1:{plain},https://127.0.0.1:{secure}"
    flags = (f"--listen-client-urls={urls}", f"--advertise-client-urls={urls}", "--auto-tls")
    flags += ("--max-concurrent-streams=10000",)  # h2spec opens one more than the server allows
    node = Datastore(Kind.KVSHIM, tmp_path_factory.mktemp("h2spec"), flags, client_port=plain)
    with node:
        yield {PLAIN: plain, TLS: secure}


@pytest.mark.timeout(300)
@pytest.mark.parametrize("listener", [PLAIN, TLS])
def test_h2spec_passes_except_for_explained_failures(
    listener: str, ports: dict[str, int], tmp_path: Path
):
    report = tmp_path / "report.xml"
    command = [str(binary("h2spec")), *SUITES, "--strict", "--host=127.0.0.1", "--path=/version"]
    command += [f"--port={ports[listener]}", f"--timeout={TIMEOUT_SECONDS}"]
    command += [f"--junit-report={report}"]
    if listener == TLS:
        command += ["--tls", "--insecure"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=280, check=False)
    assert report.exists(), done.stdout + done.stderr

    cases = list(ElementTree.parse(report).iter("testcase"))
    failed = {
        (case.attrib["package"], case.attrib["classname"])
        for case in cases
        if case.find("failure") is not None or case.find("error") is not None
    }
    assert len(cases) == TESTS
    assert not [case for case in cases if case.find("skipped") is not None]
    assert failed == ALLOWED[listener], done.stdout
