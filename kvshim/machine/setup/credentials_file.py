"""Reads `--credentials-file`: variables as systemd or a shell takes them, or one profile. Pure.

No message quotes a line or a value, since any of them may be a secret.
"""

import re
import shlex
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import Final

from kvshim.backup.destination.object_settings import CLOUDS, has_identity
from kvshim.base.errors import CommandUsageError
from kvshim.config.normalize import normalize_variable
from kvshim.config.service_variables import variables_in, with_variables

_KEYWORD: Final = re.compile(r"(?i)^\s*(?:(?:export|declare -x|set)\s+|\$env:)(.*?);?\s*$")
_COMMENT: Final = re.compile(r"""["'];?\s+#""")
_SECTION: Final = re.compile(r"(?m)^[ \t]*\[.+\]")
_KNOWN: Final = re.compile(
    r"AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|(SESSION_)?TOKEN|(DEFAULT_)?REGION|CA_BUNDLE|S3_EXPRESS"
    r"|ENDPOINT(_URL(_S3|_STS)?)?|WEB_IDENTITY_TOKEN_FILE|(ROLE|CONTAINER|SSE|DISABLE)_\w+"
    r"|SERVER_SIDE_ENCRYPTION|VIRTUAL_HOSTED_STYLE_REQUEST|UNSIGNED_PAYLOAD|CHECKSUM_ALGORITHM"
    r"|REQUEST_PAYER|CONDITIONAL_PUT|IMDSV1_FALLBACK|METADATA_ENDPOINT)"
    r"|GOOGLE_(APPLICATION_CREDENTIALS|SERVICE_ACCOUNT(_PATH|_KEY)?|BEARER_TOKEN|BASE_URL)"
    r"|AZURE_(STORAGE_(ACCOUNT(_NAME)?|((ACCOUNT|ACCESS|MASTER|SAS)_)?KEY|(SAS_)?TOKEN)"
    r"|(STORAGE_)?(ENDPOINT|CLIENT_ID|CLIENT_SECRET|TENANT_ID|AUTHORITY_\w+)|FEDERATED_TOKEN_FILE)"
    r"|(AWS|GOOGLE|AZURE)_((ALLOW|PROXY|HTTP[12])_\w+|SKIP_SIGNATURE)"
)
"""obstore skips other names silently, and offers no list. They are passed on all the same."""


def credentials_in(text: str, file: Path, url: str) -> tuple[dict[str, str], list[str]]:
    """The variables for this bucket, and the names without effect. Raises `CommandUsageError`."""
    cloud, profiles = CLOUDS[url.partition(":")[0]], len(_SECTION.findall(text))
    variables, ignored = {}, []
    lines = re.sub(r"(?m)^(?![ \t]*#)(.*)\\\r?\n", r"\1", text).splitlines()
    for written, value in variables_in("\n".join(map(_one_a_line, lines))).items():
        name = written.upper()
        if profiles and _KNOWN.fullmatch(full := cloud.prefix + name.removeprefix(cloud.prefix)):
            name = full
        if name.startswith(cloud.prefix) and name.isascii():
            variables[name] = value if value.startswith("{") else normalize_variable(value)
        # A line of Base64 looks like a name without a value.
        if not (name in variables and _KNOWN.fullmatch(name)) and value.strip("="):
            ignored.append(written)
    if profiles > 1:
        problem = "has several profiles"
    elif any(re.search(rf"{cloud.prefix}\w+\s*=", value) for value in variables.values()):
        problem = "has several variables on one line"
    elif not any(variables.values()) or (profiles and not has_identity(variables, cloud)):
        problem = f"has no credentials for {url}"
    else:
        return variables, ignored
    wanted = f"{cloud.credentials.replace(' and ', '=... and ')}=..."
    raise CommandUsageError(
        f"{file} {problem}: pass a file with the lines {wanted}, and {cloud.endpoint}=https://..."
        f" for a server other than {cloud.domain}"
    )


def _one_a_line(line: str) -> str:
    """Rewrite a shell's line as systemd reads it.

    systemd knows no `export`, and adds a second assignment, or a comment, to a quoted value.
    """
    line = _KEYWORD.sub(r"\1", line)
    with suppress(ValueError):  # a quoted value may continue on the next line
        words = takewhile(lambda word: not word.startswith("#"), shlex.split(line))
        pairs = [w.removesuffix(";").partition("=") for w in words if w not in ("export", "&&")]
        is_for_shell = len(pairs) > 1 or (pairs and _COMMENT.search(line))
        if is_for_shell and all(name.isidentifier() and sign for name, sign, _ in pairs):
            return with_variables("", {name: value for name, _, value in pairs})
    return line
