"""The peer URL of a front end, with and without flags."""

import pytest

from kvshim.node.front_ends.postgres_log import with_peer_address
from tests.config.helpers import config_of

pytestmark = pytest.mark.ci

DATABASE = "--datastore-endpoint=postgresql://u@h/d"


def test_peer_url_of_a_front_end_is_any_port_towards_the_database() -> None:
    config = with_peer_address(config_of([DATABASE]), "192.0.2.7")
    assert config.peer_urls_given
    assert list(map(str, config.listen_peer_urls)) == ["https://192.0.2.7:0"]


@pytest.mark.parametrize("url", ["https://0.0.0.0:2380", "https://192.0.2.9:2380"])
def test_peer_url_of_a_front_end_follows_the_flag(url: str) -> None:
    config = with_peer_address(config_of([DATABASE, f"--listen-peer-urls={url}"]), "192.0.2.7")
    assert list(map(str, config.listen_peer_urls)) == [url]
