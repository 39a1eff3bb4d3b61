"""Reads an object store's settings from the environment.

obstore reads the variables itself, and takes them literally: a key that ends in a newline crashes
one of its threads, and an empty variable, as templates often produce, counts as a value.
"""

import re
from collections.abc import Mapping, MutableMapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from kvshim.backup.destination.destinations import DestinationError, redacted_url
from kvshim.base.errors import os_errors_as
from kvshim.config.normalize import normalize_variable
from raft.paths import read_settings


@dataclass(frozen=True, slots=True)
class Cloud:
    """The environment variables of one kind of object store."""

    prefix: str
    domain: str
    """A name of the cloud's own, by which to time a lookup. Only obstore knows the bucket's."""
    credentials: str
    """The credential variables, as error messages name them."""
    endpoints: tuple[str, ...]
    identity: tuple[str, ...]
    """One of these is set, unless the machine has an identity in its cloud."""
    bucket: str = "bucket"
    aliases: Mapping[str, str] = field(default_factory=dict)
    """Variables of the cloud's own tools, and the obstore settings that they map to."""

    @property
    def endpoint(self) -> str:
        """The one of `endpoints` that the manual names."""
        return next(name for name in self.endpoints if not name.endswith("_S3"))


CLOUDS: Final = {
    "s3": Cloud(
        prefix="AWS_",
        domain="s3.amazonaws.com",
        credentials="AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        endpoints=("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"),
        identity=(
            "AWS_ACCESS_KEY_ID",
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ),
    ),
    "gs": Cloud(
        prefix="GOOGLE_",
        domain="storage.googleapis.com",
        credentials="GOOGLE_APPLICATION_CREDENTIALS",
        endpoints=("GOOGLE_BASE_URL",),
        identity=(
            "GOOGLE_APPLICATION_CREDENTIALS",
            "GOOGLE_SERVICE_ACCOUNT",
            "GOOGLE_SERVICE_ACCOUNT_PATH",
            "GOOGLE_SERVICE_ACCOUNT_KEY",
            "GOOGLE_BEARER_TOKEN",
        ),
    ),
    "az": Cloud(
        prefix="AZURE_",
        domain="blob.core.windows.net",
        credentials="AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
        endpoints=("AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"),
        identity=(
            "AZURE_STORAGE_ACCOUNT_KEY",
            "AZURE_STORAGE_ACCESS_KEY",
            "AZURE_STORAGE_MASTER_KEY",
            "AZURE_STORAGE_KEY",
            "AZURE_STORAGE_SAS_KEY",
            "AZURE_STORAGE_SAS_TOKEN",
            "AZURE_STORAGE_TOKEN",
            "AZURE_CLIENT_SECRET",
            "AZURE_STORAGE_CLIENT_SECRET",
            "AZURE_FEDERATED_TOKEN_FILE",
        ),
        bucket="container",
        aliases={"AZURE_STORAGE_ACCOUNT": "account_name", "AZURE_STORAGE_KEY": "account_key"},
    ),
}
"""By URL scheme."""


def tidy(environ: MutableMapping[str, str], cloud: Cloud) -> None:
    """Remove quotes, white space and comments from a cloud's variables. Drop empty variables."""
    for name, text in list(environ.items()):
        if not name.startswith(cloud.prefix) or text.startswith("{"):
            continue
        meant = normalize_variable(text)
        if not meant:
            del environ[name]
        elif meant != text:
            environ[name] = meant


def remove_bucket_from_endpoint(environ: MutableMapping[str, str], url: str) -> None:
    """Some consoles show the endpoint with the bucket, which obstore would append once more."""
    if url.startswith("s3://") and not _is_on(environ, "AWS_VIRTUAL_HOSTED_STYLE_REQUEST"):
        bucket = re.escape(url.split("/")[2])
        for name in environ.keys() & set(CLOUDS["s3"].endpoints):
            environ[name] = re.sub(rf"(?<=[^/])/{bucket}/?$", "", environ[name])


def config_of(environ: Mapping[str, str], cloud: Cloud) -> dict[str, str]:
    """Settings that obstore does not find in the environment."""
    return {setting: environ[name] for name, setting in cloud.aliases.items() if name in environ}


def client_of(environ: Mapping[str, str], cloud: Cloud) -> dict[str, bool | bytes]:
    """Connection options. Raises `DestinationError` for an address or a CA that cannot be used."""
    options: dict[str, bool | bytes] = {}
    for name in cloud.endpoints:
        if name in environ:
            _check_endpoint(name, environ[name])
            if environ[name].lower().startswith("http://"):
                options["allow_http"] = True  # the endpoint is explicitly http://
    if _is_on(environ, f"{cloud.prefix}ALLOW_HTTP"):
        options["allow_http"] = True
    if (bundle := environ.get("AWS_CA_BUNDLE")) is not None and cloud.prefix == "AWS_":
        with os_errors_as(DestinationError, f"cannot read AWS_CA_BUNDLE ({shown_value(bundle)})"):
            options["root_certificate"] = read_settings(Path(bundle))
    return options


def endpoint_of(environ: Mapping[str, str], cloud: Cloud) -> str:
    """The URL that the variables name; empty for the cloud's own."""
    return next((environ[name] for name in cloud.endpoints if name in environ), "")


def shown_value(value: str) -> str:
    """Without a password, and without further assignments that were written on its line."""
    return re.sub(r"(?s)\s*\w+\s*=.*", " ...", redacted_url(value))


def endpoint_host(environ: Mapping[str, str], cloud: Cloud) -> str:
    """The host that the variables name; empty for the cloud's own."""
    return re.sub(r"^\w+://\[?|]?(:\d+)?(/.*)?$", "", endpoint_of(environ, cloud))


def has_identity(environ: Mapping[str, str], cloud: Cloud) -> bool:
    """Do the variables contain credentials? If not, the instance metadata service is queried."""
    return any(name in environ for name in cloud.identity)


def _is_on(environ: Mapping[str, str], name: str) -> bool:
    return environ.get(name, "").lower() in ("1", "true", "yes", "on", "y")


def _check_endpoint(name: str, url: str) -> None:
    scheme, separator, rest = url.partition("://")
    shown = shown_value(url)
    if not separator or scheme.lower() not in ("http", "https"):
        raise DestinationError(f"{name} is {shown}: it must start with https:// or http://")
    if not rest or re.search(r"[\s?#@\"<>\\^`{|}]", rest):
        raise DestinationError(
            f"{name} is {shown}: it must contain only a scheme, a host and a port"
        )
