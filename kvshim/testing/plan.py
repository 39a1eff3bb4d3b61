"""The flags of a throw-away server: the caller's, completed by defaults.

Pure functions. The tables of all flags are loaded only if the caller gives flags.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

_CLIENT_HOSTS = {"0.0.0.0": "127.0.0.1", "::": "::1"}


@dataclass(frozen=True, slots=True)
class ServerPlan:
    """All flags of a server, and the address for its clients."""

    flags: tuple[str, ...]
    endpoint: str
    host: str
    port: int
    data_dir: Path


def plan(flags: Sequence[str], free_port: int, data_dir: Path) -> ServerPlan:
    """Complete `flags`, which override `data_dir`. A port 0 in them becomes `free_port`.

    Raises `ConfigError`, as the server would.
    """
    given = _given_texts(flags) if flags else {}
    first, *others = given.get("listen-client-urls", "http://127.0.0.1:0").split(",")
    url = urlsplit(first)
    port = url.port or free_port
    host = _CLIENT_HOSTS.get(url.hostname or "", url.hostname or "")
    endpoint = f"{url.scheme}://{_bracketed(host)}:{port}"
    listen = f"{url.scheme}://{_bracketed(url.hostname or '')}:{port}"
    data_dir = Path(given.get("data-dir", data_dir)).absolute()  # the caller may change directory
    # With an address for peers, the server makes no certificates, and starts 0.1 s sooner.
    needs_certificates = given.keys() & {
        "client-tls",
        "datastore-endpoint",
        "datastore-endpoint-file",
    }
    peers = {} if needs_certificates else {"listen-peer-urls": "http://127.0.0.1:0"}
    decided = {
        "advertise-client-urls": endpoint,
        **peers,
        **given,
        "listen-client-urls": ",".join([listen, *others]),
        "data-dir": str(data_dir),
    }
    complete = tuple(f"--{name}={text}" for name, text in decided.items())
    return ServerPlan(complete, endpoint, host, port, data_dir)


def _given_texts(flags: Sequence[str]) -> Mapping[str, str]:
    from kvshim.config.arguments import parse_arguments
    from kvshim.config.build_datastore import checked_endpoint
    from kvshim.config.errors import ConfigError
    from kvshim.config.normalize import expand_path

    settings = parse_arguments(flags).settings
    checked_endpoint(settings)  # the flags become another process's command line
    texts = dict(settings.texts)
    if "config-file" in texts:
        raise ConfigError(
            "--config-file would override all flags: configure a test server with flags only"
        )
    if texts.get("listen-client-urls", "").startswith("unix"):
        raise ConfigError(
            "a test server requires a TCP port: use --listen-client-urls=http://HOST:PORT"
        )
    if "data-dir" in texts:
        texts["data-dir"] = str(expand_path(texts["data-dir"]))
    return texts


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host
