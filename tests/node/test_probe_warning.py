"""A member that is still behind shortly before kubeadm's probe ends it names the setting."""

import asyncio
from unittest.mock import Mock

import pytest

from kvshim.node.start_progress import StartProgress


@pytest.mark.virtual_time
@pytest.mark.parametrize("state", ["behind", "caught up", "no leader"])
async def test_only_a_member_that_is_catching_up_names_the_startup_probe(state: str) -> None:
    progress, logger = StartProgress(), Mock()
    progress.expect_catch_up(lambda: state != "no leader")
    if state == "caught up":
        progress.caught_up()
    await asyncio.wait_for(progress.warn_of_probe(logger), 220)
    assert ("startupProbe.failureThreshold" in str(logger.warn.call_args)) == (state == "behind")
