"""The flags of a throw-away server, and the address for its clients."""

from pathlib import Path

import pytest

from kvshim.config.errors import ConfigError
from kvshim.config.loading import LoadedConfig, load
from kvshim.testing.plan import plan
from tests.support.messages import pattern, wording

pytestmark = pytest.mark.ci

DATA = Path("/data")


@pytest.mark.long
@pytest.mark.parametrize(
    ("flags", "endpoint"),
    [
        ((), "http://127.0.0.1:7"),
        (("--name", "one"), "http://127.0.0.1:7"),
        (("--listen-client-urls=http://127.0.0.1:5",), "http://127.0.0.1:5"),
        (("--listen-client-urls=https://127.0.0.1:0", "--auto-tls"), "https://127.0.0.1:7"),
        (("--listen-client-urls=http://0.0.0.0:5",), "http://127.0.0.1:5"),
        (("--listen-client-urls=http://[::]:5,http://127.0.0.1:6",), "http://[::1]:5"),
    ],
)
def test_plan_sends_clients_where_the_server_listens(flags: tuple[str, ...], endpoint: str):
    planned = plan(flags, 7, DATA)
    loaded = load(planned.flags, {})
    assert isinstance(loaded, LoadedConfig)
    assert planned.endpoint == endpoint == str(loaded.config.advertise_client_urls[0])
    assert planned.port in [url.port for url in loaded.config.listen_client_urls]
    assert loaded.config.data_dir == planned.data_dir == DATA


@pytest.mark.parametrize(
    "flags",
    [
        ("--datastore-endpoint=postgresql://u@h/d",),
        ("--client-tls", "--listen-client-urls=https://127.0.0.1:0"),
    ],
)
def test_plan_lets_a_server_make_the_certificates_that_it_needs(flags: tuple[str, ...]):
    loaded = load(plan(flags, 7, DATA).flags, {})
    assert isinstance(loaded, LoadedConfig)
    assert not loaded.config.peer_urls_given


def test_plan_prefers_the_data_directory_of_the_flags(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/home/ann")
    assert plan(["--data-dir", "kept"], 7, DATA).data_dir == tmp_path / "kept"
    assert plan(["--data-dir=~/kept"], 7, DATA).data_dir == Path("/home/ann/kept")


@pytest.mark.parametrize("flag", ["--config-file=x", "--listen-client-urls=unix://x"])
def test_plan_refuses_flags_that_hide_the_port(flag: str):
    with pytest.raises(
        ConfigError,
        match=pattern(wording("throwaway.config_file"), wording("throwaway.port_missing")),
    ):
        plan([flag], 7, DATA)
