"""grpc-go, grpcio and grpc-java run the same story, without TLS and with certificates.

Each program prints what its client sees, one fact on each line, and every line must be that of
`story.txt`. Afterwards the server has no open stream, so deadlines and cancellations have reached
its handlers.
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from conformance.build import TARGETS, binary, build
from tests.support.certs import CertFiles, write_certs
from tests.support.datastore import BUILD_DIR, REPOSITORY, Datastore, Kind
from tests.support.waiting import wait_until

HERE = Path(__file__).resolve().parent
STORY = (HERE / "story.txt").read_text()

TELLING_SECONDS_MAX = 120
BUILD_SECONDS_MAX = 600
STREAMS_END_SECONDS_MAX = 5.0
SHORT_LIVED_JVM = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
"""The optimizing compiler would take more CPU time than the program."""
STREAMS = re.compile(
    r"^grpc_server_(started|handled)_total\{.*grpc_type=\"bidi_stream\".*\} (\S+)$", re.M
)


def go() -> list[str]:
    build(TARGETS["story-go"])
    return [str(binary("story-go"))]


@cache
def java() -> list[str]:
    if shutil.which("mvn") is None:
        pytest.fail("no `mvn` in PATH; the story in Java needs Maven and Java 25")
    command = ["mvn", "--batch-mode", "--quiet", f"--file={HERE / 'java'}", "compile"]
    options = " ".join((*SHORT_LIVED_JVM, os.environ.get("MAVEN_OPTS", "")))
    built = subprocess.run(
        command,
        env={**os.environ, "MAVEN_OPTS": options},
        capture_output=True,
        text=True,
        timeout=BUILD_SECONDS_MAX,
        check=False,
    )
    assert built.returncode == 0, built.stdout + built.stderr
    out = BUILD_DIR / "story-java"
    return ["java", *SHORT_LIVED_JVM, "-cp", f"{out / 'classes'}:{out / 'lib'}/*", "story.Story"]


def python() -> list[str]:
    return [sys.executable, "-m", "conformance.clients.python.story"]


@pytest.mark.timeout(BUILD_SECONDS_MAX + TELLING_SECONDS_MAX)
@pytest.mark.parametrize(
    ("teller", "secured"),
    [
        *(pytest.param(one, True, id=f"{one.__name__}-mutual TLS") for one in (go, java, python)),
        *(pytest.param(one, False, id=f"{one.__name__}-plain") for one in (go, python)),
        pytest.param(java, False, id="java-plain", marks=pytest.mark.nightly(part="conformance")),
    ],
)
def test_story_is_the_same_for_every_client(
    teller: Callable[[], list[str]], secured: bool, datastore_kind: Kind, tmp_path: Path
):
    command = teller()
    tls = write_certs(tmp_path / "certs") if secured else None
    with Datastore(datastore_kind, tmp_path / "datastore", tls=tls) as datastore:
        files = _client_files(tls) if tls is not None else []
        told = subprocess.run(
            [*command, datastore.client_url, *map(str, files)],
            cwd=REPOSITORY,
            capture_output=True,
            text=True,
            timeout=TELLING_SECONDS_MAX,
            check=False,
        )
        assert told.stdout == STORY, told.stderr
        assert told.returncode == 0, told.stderr
        _wait_until_no_stream_is_left(datastore)


def _client_files(tls: CertFiles) -> list[Path]:
    """CA, certificate and key, the key in the only form that Java reads."""
    key = serialization.load_pem_private_key(tls.client_key.read_bytes(), password=None)
    pkcs8 = tls.client_key.with_suffix(".pkcs8")
    pkcs8.touch(mode=0o600)
    pkcs8.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
    )
    return [tls.ca_cert, tls.client_cert, pkcs8]


def _wait_until_no_stream_is_left(datastore: Datastore) -> None:
    def open_streams() -> float:
        counted = {"started": 0.0, "handled": 0.0}
        for what, number in STREAMS.findall(datastore.metrics()):
            counted[what] += float(number)
        assert counted["started"] > 0
        return counted["started"] - counted["handled"]

    wait_until(lambda: open_streams() == 0, STREAMS_END_SECONDS_MAX, open_streams, every=0.1)
