"""The URL of kine's database for `kvshim import`: from an argument, a variable or a file.

No error repeats a URL, since it may hold a password.
"""

import os
import re
from pathlib import Path

from kvshim.base.errors import CommandUsageError
from kvshim.base.text import shell
from kvshim.config.datastore_url import SCHEMES, check_public_url
from kvshim.config.normalize import expand_path
from kvshim.store.exchange.kine_url import parse_kine_url
from pglog.url_file import read_url


def is_url(text: str) -> bool:
    """True if the text begins with a scheme and is not the name of a file."""
    return re.match(r"[a-z][a-z0-9+]*://", text) is not None and not os.path.lexists(text)


def url_argument(url: str, data_dir: Path, bump_revision: int | None) -> str:
    """Return a URL from the command line. The other values are repeated in the advice."""
    parsed = parse_kine_url(_require_postgres(url))
    try:
        check_public_url(parsed.for_libpq, "--from-url-env")
    except ValueError:
        advice = (
            "the URL contains a password, which other users can see in the process list. Run this"
            " instead, and paste the URL: read -r KINE_URL && export KINE_URL && kvshim import"
            f" --from-url-env KINE_URL --data-dir {shell(data_dir)}"
        )
        if bump_revision is not None:
            advice += f" --bump-revision={bump_revision}"
        raise CommandUsageError(advice) from None
    return url


def url_from_variable(name: str) -> str:
    """Return the URL in an environment variable."""
    if not name.isidentifier():
        raise CommandUsageError("--from-url-env takes the name of a variable, without a $")
    if not (url := os.environ.get(name, "").strip()):
        raise CommandUsageError(
            f"the variable {name} is not set: export it, and give sudo"
            f" --preserve-env={shell(name)} if you use it"
        )
    return _require_postgres(url)


def url_from_file(name: str) -> str:
    """Return the URL in a file."""
    if is_url(name):
        raise CommandUsageError("--from-url-file takes the name of a file, not the URL itself")
    try:
        url = read_url(expand_path(name))
    except OSError as error:
        raise CommandUsageError(f"cannot read {name}: {error.strerror}") from None
    except ValueError as error:
        raise CommandUsageError(f"cannot read {name}: {error}") from None
    return _require_postgres(url)


def _require_postgres(url: str) -> str:
    if not url.startswith(SCHEMES):
        raise CommandUsageError(
            "the URL does not begin with postgres://: for a running etcd, or a running kine on"
            " another database, use --from-endpoint"
        )
    return url
