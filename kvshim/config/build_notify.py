"""Builds the settings of notifications. Pure.

The files are not read here: a mistake in one must not keep a node from starting.
"""

from pathlib import Path

from kvshim.config.errors import ConfigError
from kvshim.config.model import NotifyConfig
from kvshim.config.normalize import expand_path
from kvshim.config.settings import Settings


def build_notify(settings: Settings) -> NotifyConfig | None:
    """None if neither file is given. Raises `ConfigError`."""
    file, heartbeat_file = (
        url_file(f"--{name}", settings.text(name)) for name in ("notify-file", "heartbeat-url-file")
    )
    if settings.seconds("notify-delay") < 1:
        raise ConfigError("--notify-delay must be at least 1s")
    if file is None and heartbeat_file is None:
        return None
    return NotifyConfig(file, heartbeat_file, settings.seconds("notify-delay"))


def url_file(flag: str, text: str) -> Path | None:
    """The path in a flag. Raises `ConfigError` for a URL, which would end up in the log."""
    if "://" in text:
        raise ConfigError(f"{flag} takes a file, since URLs are secret: write the URL into a file")
    return expand_path(text).absolute() if text else None
