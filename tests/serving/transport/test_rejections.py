"""Refused clients in the log: address and reason, and no flood of lines."""

from kvshim.logs import LogEvent
from kvshim.serving.transport.rejections import LINES_MAX, PERIOD_SECONDS, Rejections
from tests.serving.transport.serving import LogBook


class RejectionLog:
    def __init__(self) -> None:
        self.now = 0.0
        self.log = LogBook()
        self.rejections = Rejections(self.log, lambda: self.now)

    def lines(self) -> list[dict[str, object]]:
        lines, self.log.lines = self.log.lines, []
        assert all(line[:2] == ("warn", MESSAGE) for line in lines)
        return [fields for _, _, fields in lines]


MESSAGE = LogEvent.CONNECTION_REJECTED
ONE = {"address": "10.0.0.1", "reason": "expired"}
OTHER = {"address": "10.0.0.2", "reason": "expired"}


def test_repeated_rejections_of_a_client_are_logged_once_a_minute():
    rejection_log = RejectionLog()
    for _ in range(30):
        rejection_log.rejections.log(**ONE)
        rejection_log.now += 1
    assert rejection_log.lines() == [ONE]
    rejection_log.rejections.log(**OTHER)
    assert rejection_log.lines() == [{**OTHER, "unsaid": 29}]
    rejection_log.now += PERIOD_SECONDS
    rejection_log.rejections.log(**ONE)
    assert rejection_log.lines() == [ONE]


def test_rejections_of_many_addresses_are_a_few_lines():
    rejection_log = RejectionLog()
    for number in range(1_000):
        rejection_log.rejections.log(f"10.0.{number // 250}.{number % 250}", "expired")
    assert len(rejection_log.lines()) == LINES_MAX
    rejection_log.now += PERIOD_SECONDS
    rejection_log.rejections.log(**ONE)
    assert rejection_log.lines() == [{**ONE, "unsaid": 1_000 - LINES_MAX}]
