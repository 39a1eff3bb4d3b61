"""Reads the environment: `ETCD_*` and `KVSHIM_*` variables replace flags that are not given.

The rules are etcd's: an empty variable is ignored, setting both a variable and its flag is an
error, and an unknown `ETCD_*` variable gets a warning. Works on a mapping that the caller passes.
"""

import re
from collections.abc import Mapping, Sequence

from kvshim.base.advice import Step
from kvshim.base.launch import POD_ADDRESS, POD_VARIABLE, STOP_PREFIX, in_container
from kvshim.config.arguments import parse_arguments
from kvshim.config.errors import ConfigError
from kvshim.config.flag_tables import BY_NAME, env_name
from kvshim.config.normalize import CONFIG_FILE_VARIABLE, normalize_names, normalize_variable
from kvshim.config.settings import (
    SECRET_FLAGS,
    NoticeKind,
    Settings,
    SettingSource,
    SettingWarning,
    ignored_value,
    value_error,
)

_BY_VARIABLE = {env_name(flag): flag for flag in BY_NAME.values()}
_SPECIAL = frozenset({"ETCD_VERSION", "ETCD_UNSUPPORTED_ARCH"})
_PREFIXES = ("ETCD_", "KVSHIM_")
_SERVICE_LINK = re.compile(r"(\w+?_)(?:SERVICE_HOST|SERVICE_PORT(?:_\w+)?|PORT(?:_\d+_\w+)?)")
_FLAGS_OF_IMAGE = ("listen-client-urls", "advertise-client-urls")
_REPLACE_FLAGS = Step(
    "replace the image's default flags with any other, such as --log-level=info, and set both"
    " ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 and ETCD_ADVERTISE_CLIENT_URLS",
    condition="if you gave the container no arguments",
)
_WHY_IGNORED = {
    "ETCD_VERSION": "the version cannot be set, so this is ignored",
    "ETCD_ROOT_PASSWORD": "kvshim sets no password from it: unless a startup script does, run"
    " `etcdctl user add root` and `etcdctl auth enable`",
}

UNENCRYPTED_VARIABLE = "KVSHIM_BACKUP_UNENCRYPTED"
"""Allows a new bucket without a key. It has no flag, with which 0.8.0 would not start."""


def own_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Those that may be meant for a node, whether or not it knows them."""
    return {name: text for name, text in environ.items() if name.startswith(_PREFIXES)}


def given_variables(environ: Mapping[str, str]) -> list[str]:
    """Names of the variables that set a flag, sorted."""
    return sorted(
        name
        for name in _BY_VARIABLE
        if normalize_variable(environ.get(name, "")) and name not in _SPECIAL
    )


def apply_environment(settings: Settings, environ: Mapping[str, str]) -> list[SettingWarning]:
    """Set flags that the command line lacks. Raises ConfigError for a conflict or a bad value."""
    notices: list[SettingWarning] = []
    for variable in sorted(own_variables(environ)):
        flag, text = _BY_VARIABLE.get(variable), environ[variable]
        if variable in _SPECIAL or flag is None:
            if not _is_expected(variable, environ):
                notices.append(_unrecognized(variable))
            continue
        if settings.sources.get(flag.name) is SettingSource.FLAG:
            error = ConfigError(f"{variable} and --{flag.name} are both set: unset one of them")
            is_of_image = flag.name in _FLAGS_OF_IMAGE and in_container()
            raise error.with_advice([_REPLACE_FLAGS]) if is_of_image else error
        if normalize_variable(text):
            try:
                settings.give(flag, text, SettingSource.ENVIRONMENT)
            except ValueError as reason:
                if (notice := ignored_value(flag, variable, reason)) is None:
                    raise value_error(flag, variable, text, reason) from None
                notices.append(notice)
    return notices


def as_flags(argv: Sequence[str], environ: Mapping[str, str]) -> list[str]:
    """All given settings as flags, for a process without this environment.

    A config file replaces everything else. Secrets without an effect are left out, since other
    users can read arguments. Raises `UsageError` or `ConfigError`.
    """
    settings = parse_arguments(argv).settings
    file = settings.text("config-file") or normalize_variable(environ.get(CONFIG_FILE_VARIABLE, ""))
    if file:
        return [f"--config-file={file}"]
    apply_environment(settings, normalize_names(environ))
    return [f"--{name}={text}" for name, text in settings.texts.items() if name not in SECRET_FLAGS]


def _is_expected(variable: str, environ: Mapping[str, str]) -> bool:
    """Is it no flag's variable on purpose? Kubernetes sets some for a Service named etcd-…."""
    if variable in ("ETCD_UNSUPPORTED_ARCH", UNENCRYPTED_VARIABLE):
        return True
    if variable == POD_VARIABLE or re.fullmatch(rf"{STOP_PREFIX}\d+", variable):
        return POD_ADDRESS.fullmatch(environ.get(POD_VARIABLE, "")) is not None
    link = _SERVICE_LINK.fullmatch(variable)
    return link is not None and f"{link[1]}SERVICE_HOST" in environ


def _unrecognized(variable: str) -> SettingWarning:
    if reason := _WHY_IGNORED.get(variable):
        return SettingWarning(NoticeKind.UNRECOGNIZED_VARIABLE, variable, reason)
    meant = nearest_variable(variable)
    hint = f": did you mean {meant}?" if meant else ""
    return SettingWarning(
        NoticeKind.UNRECOGNIZED_VARIABLE,
        variable,
        f"no flag has this name, so it is ignored{hint}",
    )


def nearest_variable(variable: str) -> str:
    """The known variable that resembles `variable`, or differs only in the prefix; else ""."""
    _, _, rest = variable.partition("_")
    for known in (f"{prefix}{rest}" for prefix in _PREFIXES):
        if known in _BY_VARIABLE:
            return known
    import difflib

    return next(iter(difflib.get_close_matches(variable, _BY_VARIABLE, n=1, cutoff=0.85)), "")
