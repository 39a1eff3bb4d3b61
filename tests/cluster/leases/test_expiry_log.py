"""`leases expired` is logged at most once a minute, and its numbers add up."""

from kvshim.cluster.leases.expiry_log import ExpiryLog
from kvshim.logs import LogEvent
from tests.serving.transport.serving import LogBook


class Loop:
    """Has one timer, which the test fires."""

    def __init__(self):
        self.timers = []

    def call_later(self, seconds, callback):
        self.timers.append((seconds, callback))
        return self

    def cancel(self):
        self.timers.clear()

    def pass_a_minute(self):
        ((seconds, callback),) = self.timers
        assert seconds == 60
        self.timers.clear()
        callback()


def test_expired_leases_are_summed_up_for_a_minute():
    log, loop = LogBook(), Loop()
    expiry = ExpiryLog(log, loop)
    for leases in (1, 2, 3):
        expiry.expired(leases)
    assert log.lines == [("info", LogEvent.LEASES_EXPIRED, {"leases": 1})]
    loop.pass_a_minute()
    loop.pass_a_minute()
    assert loop.timers == []
    expiry.expired(7)
    expiry.expired(8)
    expiry.stop()
    assert [fields["leases"] for _, _, fields in log.lines] == [1, 5, 7, 8]
    assert loop.timers == []
