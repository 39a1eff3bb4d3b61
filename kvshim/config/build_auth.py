"""Builds the settings of authentication: password hashing and tokens.

`--auth-token` has etcd's format: `simple`, nothing, or `jwt` with options after commas.
"""

from collections.abc import Sequence
from pathlib import Path

from kvshim.config.errors import ConfigError
from kvshim.config.model import AuthConfig, SignedTokenConfig, TokenKind
from kvshim.config.normalize import expand_path
from kvshim.config.settings import NoticeKind, Settings, SettingWarning
from kvshim.config.values import parse_duration

SIGN_METHODS = (
    *(f"{family}{bits}" for family in ("HS", "RS", "PS", "ES") for bits in (256, 384, 512)),
    "EdDSA",
)
TOKEN_TTL_S_DEFAULT = 300.0
_COST_MIN, _COST_MAX, _COST_DEFAULT = 4, 31, 10
_OPTIONS = ("sign-method", "pub-key", "priv-key", "ttl")


def build_auth(settings: Settings, notices: list[SettingWarning]) -> AuthConfig:
    """Build the configuration. Adds a notice to `notices` for each adjusted value."""
    kind_text, *pairs = settings.strings("auth-token") or ("",)
    options = _options(pairs)
    try:
        kind = TokenKind(kind_text)
    except ValueError:
        raise ConfigError(
            f'unknown token type "{kind_text}" in --auth-token: expected simple or jwt'
        ) from None
    return AuthConfig(
        kind=kind,
        simple_ttl_s=settings.number("auth-token-ttl") or TOKEN_TTL_S_DEFAULT,
        signed=_signed(options, notices) if kind is TokenKind.JWT else None,
        bcrypt_cost=_cost(settings.number("bcrypt-cost"), notices),
        pending_logins_max=settings.number("max-pending-logins"),
    )


def _options(pairs: Sequence[str]) -> dict[str, str]:
    options: dict[str, str] = {}
    for pair in pairs:
        name, *values = pair.split("=")
        if len(values) != 1:
            raise ConfigError(f'--auth-token: option "{name}" must have the form name=value')
        if name in options:
            raise ConfigError(f"--auth-token: {name} is given twice")
        options[name] = values[0]
    return options


def _signed(options: dict[str, str], notices: list[SettingWarning]) -> SignedTokenConfig:
    for name in options:
        if name not in _OPTIONS:
            reason = f"unknown jwt option {name} is ignored"
            notices.append(SettingWarning(NoticeKind.ADVICE, "--auth-token", reason))
    method = options.get("sign-method", "")
    if method not in SIGN_METHODS:
        raise ConfigError(
            f'--auth-token: unknown sign-method "{method}": expected one of'
            f" {', '.join(SIGN_METHODS)}"
        )
    try:
        ttl_s = parse_duration(options.get("ttl") or "5m") / 1e9
    except ValueError as reason:
        raise ConfigError(f"--auth-token: invalid ttl: {reason}") from None
    return SignedTokenConfig(
        sign_method=method,
        public_key_file=_path(options.get("pub-key")),
        private_key_file=_path(options.get("priv-key")),
        ttl_seconds=ttl_s,
    )


def _path(text: str | None) -> Path | None:
    return expand_path(text) if text else None


def _cost(given: int, notices: list[SettingWarning]) -> int:
    if _COST_MIN <= given <= _COST_MAX:
        return given
    reason = f"{given} is outside the range {_COST_MIN} to {_COST_MAX}; using {_COST_DEFAULT}"
    notices.append(SettingWarning(NoticeKind.ADVICE, "--bcrypt-cost", reason))
    return _COST_DEFAULT
