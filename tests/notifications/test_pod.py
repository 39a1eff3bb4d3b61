"""kubeadm's startup probe kills a member that is not ready after four minutes."""

from pathlib import Path
from unittest.mock import patch

import pytest

from kvshim.admin.status import Cause, Severity
from kvshim.config.model import NotifyConfig
from kvshim.notifications.not_serving import start_delay
from kvshim.notifications.problems import Observation
from kvshim.notifications.schedule import Schedule

CONFIG = NotifyConfig(Path("urls"), None, 300)


@pytest.mark.parametrize(
    ("pid", "has_served", "severity", "is_sent"),
    [
        (1, False, Severity.CRITICAL, True),
        (1, False, Severity.WARNING, False),
        (1, True, Severity.CRITICAL, False),
        (2, False, Severity.CRITICAL, False),
    ],
)
def test_only_a_container_that_has_never_served_sends_early(pid, has_served, severity, is_sent):
    with patch("os.getpid", return_value=pid):
        schedule = Schedule(CONFIG.delay_s, {}, start_delay(CONFIG))
    if has_served:
        schedule.observe(Observation(), 0)
    for _ in range(3):
        schedule.observe(Observation({"key": Cause("no-quorum", severity, "", "")}), CONFIG.poll_s)
    assert any(schedule.due(0, {})) == is_sent
