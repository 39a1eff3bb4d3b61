"""A member warns before a certificate that a client presents expires."""

import json
import socket
from contextlib import ExitStack
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from kvshim.cluster.operator.client_expiry import GONE_SECONDS, LISTED_MAX, ClientExpiry
from kvshim.logs import LogEvent
from kvshim.machine.facts.local_node import node_at
from tests.serving.transport.serving import LogBook
from tests.support.authority import Authority
from tests.support.certs import write_certs
from tests.support.datastore import Datastore, Kind
from tests.support.tls_clients import call_once

DAY = 86_400
METRIC = "kvshim_client_certificate_expiration_timestamp_seconds"


class Member:
    """The warnings of a member, on the test's clock."""

    def __init__(self, stack):
        self.now, self.log, self._stack = 1_800_000_000.0, LogBook(), stack
        self.expiry = ClientExpiry("one", 1, self.log, lambda: self.now)

    def connect(self, name, days, address="10.0.0.1", issued_for=365):
        connection = self._stack.enter_context(socket.socket())
        end = self.now + days * DAY
        self.expiry.presented(name, address, (end - issued_for * DAY, end), connection)
        return connection

    def warned_after(self, seconds):
        self.expiry.check()
        self.now += seconds
        assert len(self.expiry.causes()) == len(self.expiry.listed)
        return [each.name for each in self.expiry.listed]


@pytest.fixture
def member():
    with ExitStack() as stack:
        yield Member(stack)


def test_client_expiry_begins_on_a_connection_that_stays_open_and_is_logged_daily(member):
    member.connect("api", days=365)
    assert member.warned_after(334 * DAY) == []
    assert member.log.lines == []
    assert member.warned_after(2 * DAY) == ["api"]
    assert member.warned_after(DAY / 2) == ["api"]
    assert [line[:2] for line in member.log.lines] == [
        ("warn", LogEvent.CLIENT_CERTIFICATE_EXPIRES)
    ]
    member.warned_after(DAY / 2)
    assert len(member.log.lines) == 2


def test_client_expiry_leaves_out_short_lived_certificates(member):
    """Or else `status --check` would never succeed, which each step of an upgrade waits for."""
    for days in (1, 31, 90):
        member.connect(f"{days} days", days=0.5, issued_for=days)
    assert member.warned_after(1) == ["90 days"]


def test_client_expiry_ends_when_the_client_is_gone(member):
    member.connect("job", days=5).close()
    assert member.warned_after(GONE_SECONDS - 1) == ["job"]
    assert member.warned_after(1) == []
    assert member.expiry.earliest_by_name() == {}


def test_client_expiry_ends_by_a_renewal_only_when_the_old_certificate_is_unused(member):
    old = member.connect("api", days=5)
    member.connect("api", days=365)
    assert member.expiry.earliest_by_name() == {("api",): member.now + 5 * DAY}
    old.close()
    member.connect("api", days=365, address="10.0.0.2")
    member.connect("another", days=365)
    assert member.warned_after(1) == ["api"]
    member.connect("api", days=365)
    assert member.warned_after(1) == []


def test_client_expiry_is_bounded_and_keeps_the_first_to_expire(member):
    for number in range(10 * LISTED_MAX):
        member.connect(f"{number:04}" * 1000, days=20 - number / 100).close()
    member.connect("first", days=1)
    names = member.warned_after(1)
    assert (len(names), names[0]) == (LISTED_MAX, "first")
    assert max(map(len, names)) == 64
    assert len(member.log.lines) == len(member.expiry._last_used) == LISTED_MAX


@pytest.mark.parametrize(
    "transport", ["http2", pytest.param("grpcio", marks=pytest.mark.nightly(part="clusters"))]
)
def test_node_warns_of_a_clients_certificate_until_it_is_renewed(tmp_path, transport):
    authority, name = Authority(tmp_path), "api\x1b[2J\n"
    server = authority.issue("server")
    files = replace(
        write_certs(tmp_path / "unused"),
        ca_cert=authority.ca_file,
        server_cert=server.cert_file,
        server_key=server.key_file,
    )

    def warnings_after_a_call(days):
        end = datetime.now(UTC) + timedelta(days=days)
        issued = authority.issue(name, not_before=end - timedelta(days=366), not_after=end)
        call_once(node.target, authority.ca_file, issued.cert_file, issued.key_file)
        causes = node_at(node.data_dir).call_json("status")["causes"]
        series = [line for line in node.metrics().splitlines() if line.startswith(METRIC)]
        return issued, [each for each in causes if each["code"] == "client-certificate"], series

    with Datastore(Kind.KVSHIM, tmp_path / "node", [f"--transport={transport}"], tls=files) as node:
        issued, (cause,), (series,) = warnings_after_a_call(days=10)
        not_after = issued.certificate.not_valid_after_utc
        assert cause["severity"] == "warning"
        assert r"api\x1b[2J\n" in cause["text"]
        assert f"{not_after:%Y-%m-%d}" in cause["text"]
        assert float(series.split()[-1]) == not_after.timestamp()
        assert series.isprintable()
        assert warnings_after_a_call(days=365)[1:] == ([], [])
    lines = map(json.loads, node.log.read_text().splitlines())
    (line,) = [line for line in lines if line["msg"] == LogEvent.CLIENT_CERTIFICATE_EXPIRES]
    assert (line["level"], line["address"]) == ("warn", "127.0.0.1")
