"""The log lines about connections between members."""

from unittest.mock import Mock

from kvshim.cluster.membership.peer_events import PeerEvents
from kvshim.logs import LogEvent
from tests.serving.transport.serving import LogBook


def test_a_refused_connection_is_found_by_the_text_of_etcds_line() -> None:
    log = LogBook()
    events = PeerEvents(log, Mock(), Mock(), Mock(), Mock())
    events.refused("10.0.0.1", "no certificate")
    [(level, message, fields)] = log.lines
    assert (level, message) == ("warn", LogEvent.PEER_REFUSED)
    assert fields == {
        "etcd": "rejected connection on peer endpoint",
        "address": "10.0.0.1",
        "reason": "no certificate",
    }
