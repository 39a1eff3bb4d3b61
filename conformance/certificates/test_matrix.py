"""Whom etcd, kvshim and kvshim 0.5.0 admit. docs/differences.md holds the expected differences."""

import re
from contextlib import contextmanager

import pytest

from conformance.build import TARGETS, build
from conformance.certificates.probes import is_spoken_to, running
from kvshim.serving.transport.client.grpcio_client import Credentials, open_channel
from tests.support.datastore import REPOSITORY, Kind
from tests.support.previous_versions import RELEASES, NoHistory, previous_version

pytestmark = [pytest.mark.xdist_group("certificates"), pytest.mark.timeout(600)]

NIGHTLY = pytest.mark.nightly(part="conformance")
IN_ETCD = {"grpcio": "client", "command": "listening peer"}
"""etcd has one transport, and etcdctl verifies a server with the same code as a member does."""


def verdicts_of(setups, directory, program=(), kind=Kind.KVSHIM):
    """Whether a server admits each case in each place."""
    found = {}
    for name, setup in setups.items():
        with running(setup, kind, directory / name, program=program) as probes:
            for case in setup.cases:
                found[case.name, "client"] = probes.client(case)
                found[case.name, "connecting peer"] = probes.connecting_peer(case)
                if name != "allowed_names":  # kvshim checks those after the member has answered
                    found[case.name, "listening peer"] = probes.listening_peer(case)
    return found


def verdicts_of_grpcio(setups, directory, program=()):
    found, flag = {}, "--transport=grpcio"
    for name, setup in setups.items():
        with running(setup, Kind.KVSHIM, directory / name, flag, program=program) as probes:
            found |= {(case.name, "grpcio"): probes.client(case) for case in setup.cases}
    return found


def verdicts_of_commands(setup):
    @contextmanager
    def calling(url):
        with open_channel(url, Credentials(setup.ca_file)) as channel:
            call = channel.unary_unary("/etcdserverpb.Maintenance/Status").future(b"")
            yield
            call.cancel()

    return {(case.name, "command"): is_spoken_to(case, calling) for case in setup.cases}


def cases_of(setups):
    return [case for setup in setups.values() for case in setup.cases]


@pytest.fixture(
    scope="module", params=[verdicts_of, pytest.param(verdicts_of_grpcio, marks=NIGHTLY)]
)
def ask(request):
    return request.param


@pytest.fixture(scope="module")
def kvshim(setups, ask, tmp_path_factory):
    commands = verdicts_of_commands(setups["plain"]) if ask is verdicts_of_grpcio else {}
    return ask(setups, tmp_path_factory.mktemp("kvshim")) | commands


@pytest.fixture(scope="module")
def etcd(setups, tmp_path_factory):
    build(TARGETS["etcd"])
    return verdicts_of(setups, tmp_path_factory.mktemp("etcd"), kind=Kind.ETCD)


def test_the_manual_lists_exactly_the_differences_from_etcd(setups, kvshim, etcd):
    found = {
        (name, "admits" if admits else "refuses", place)
        for (name, place), admits in kvshim.items()
        if admits != etcd[name, IN_ETCD.get(place, place)]
    }
    page = (REPOSITORY / "docs" / "differences.md").read_text()
    rows = re.findall(r"(?m)^\| (.*) \| (admits|refuses) \| (.*?) \|", page)
    places = {place for _, place in kvshim}
    assert found == {(*row, each) for *row, where in rows for each in places & {*where.split(", ")}}
    assert f" {len(cases_of(setups))} generated " in page


def test_strangers_and_the_revoked_are_refused_everywhere(setups, kvshim):
    unwanted = {case.name for case in cases_of(setups) if case.revoked or case.stranger}
    assert [key for key, admits in kvshim.items() if admits and key[0] in unwanted] == []


@NIGHTLY
def test_whoever_0_5_0_admitted_stays_admitted_unless_revoked(setups, ask, kvshim, tmp_path):
    try:
        release = previous_version(tmp_path, RELEASES["0.5.0"])
    except NoHistory as error:
        pytest.skip(str(error))

    program = ("env", *map("=".join, release.environment.items()), *release.program)
    before = ask(setups, tmp_path, program)
    shut_out = {
        name for (name, place), admits in before.items() if admits and not kvshim[name, place]
    }
    assert shut_out <= {case.name for case in cases_of(setups) if case.revoked}
    assert shut_out >= {"revoked intermediate sent", "on the second list in PEM"}
