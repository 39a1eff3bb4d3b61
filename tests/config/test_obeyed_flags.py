"""Every obeyed flag is read by the server."""

import dataclasses
import re
from pathlib import Path

import pytest

from kvshim.config.flag import Disposition
from kvshim.config.flag_tables import BY_NAME
from kvshim.config.model import ClientTls, Config, LogConfig, LogRotation

pytestmark = pytest.mark.ci

PACKAGE = Path(__file__).parents[2] / "kvshim"

# Fields that no room reads, with the reason why that is right.
CHECKED_ONLY = {
    "flag_texts": "not a setting; config.joiner_flags makes join commands of it",
    "initial_cluster": "checked against --name, and one member needs no more of it",
    "initial_cluster_state": "checked against the data directory",
    "feature_gates": "no gate changes what kvshim does; each that is turned is a warning",
    "socket_reuse_address": "set in any case",
}
# Fields of flags that are documented as having no effect.
ACCEPTED = {
    "pre_vote": "pre-vote",
    "snapshot_count": "snapshot-count",
    "cors": "cors",
    "host_whitelist": "host-whitelist",
}

FIELDS = [
    (owner, field.name)
    for owner in (Config, ClientTls, LogConfig, LogRotation)
    for field in dataclasses.fields(owner)
]


def source_outside_config() -> str:
    files = [
        path
        for path in PACKAGE.rglob("*.py")
        if not {"config", "pb"} & set(path.relative_to(PACKAGE).parts)
    ]
    return "\n".join(path.read_text(encoding="utf-8") for path in files)


@pytest.fixture(scope="module")
def source() -> str:
    return source_outside_config()


@pytest.mark.long
@pytest.mark.parametrize(("owner", "name"), FIELDS, ids=[name for _, name in FIELDS])
def test_config_field_is_read_by_the_server_or_its_flag_has_no_effect(owner, name, source):
    is_read = re.search(rf"\.{name}\b", source) is not None
    if name in ACCEPTED:
        accepted = BY_NAME[ACCEPTED[name]].disposition is Disposition.ACCEPTED
        assert accepted is not is_read, f"--{ACCEPTED[name]} is read now: call it obeyed"
    elif name not in CHECKED_ONLY:
        assert is_read, f"{owner.__name__}.{name} is promised, and nobody reads it"
