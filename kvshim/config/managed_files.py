"""The files and settings that `kvshim setup` manages, and that members may fetch."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

MANAGED_DIR: Final = Path("/etc/kvshim")
MANAGED_FILES: Final = {
    "backup-key-file": MANAGED_DIR / "backup.key",
    "notify-file": MANAGED_DIR / "notify.urls",
    "heartbeat-url-file": MANAGED_DIR / "heartbeat.url",
}
"""By the flag that names each."""

KEY_FLAG: Final = "backup-key-file"
RETENTION_FLAGS: Final = ("backup-keep", "backup-keep-daily")
FETCHED_FLAGS: Final = ("backup-to", *RETENTION_FLAGS, *MANAGED_FILES)

CONNECTION_VARIABLE: Final = re.compile(r"(?i)(https?|all|no)_proxy|SSL_CERT_(FILE|DIR)")
"""Names that concern the connection to any object store."""

_CLOUD_PREFIXES: Final = {"s3": "AWS_", "az": "AZURE_", "gs": "GOOGLE_"}


def credentials_for(url: str, variables: Mapping[str, str]) -> dict[str, str]:
    """Of these variables, those that are set, and concern this destination; none for a folder."""
    if (prefix := _CLOUD_PREFIXES.get(url.partition("://")[0])) is None:
        return {}
    names = re.compile(rf"{prefix}\w+", re.ASCII)
    return {name: text for name, text in variables.items() if text and names.fullmatch(name)}
