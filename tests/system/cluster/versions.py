"""Runs members on earlier versions."""

from pathlib import Path

import pytest

from tests.support.previous_versions import (
    PREVIOUS_RELEASE,
    RELEASES,
    NoHistory,
    Previous,
    previous_version,
)
from tests.system.cluster.member import Member


@pytest.fixture(params=[RELEASES[PREVIOUS_RELEASE]], ids=[PREVIOUS_RELEASE])
def previous(tmp_path: Path, request: pytest.FixtureRequest) -> Previous:
    try:
        return previous_version(tmp_path, request.param)
    except NoHistory as reason:
        pytest.skip(str(reason))


def set_version(member: Member, version: Previous | None) -> None:
    """Set the version of the member's next start; None is the present version."""
    member.program = version.program if version else ()
    member.environment = version.environment if version else {}
