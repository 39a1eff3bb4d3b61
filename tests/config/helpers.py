"""Helpers that load settings, and return the configuration, the notices or the refusal."""

from collections.abc import Mapping, Sequence

import pytest

from kvshim.advice.findings import with_procedure
from kvshim.config.errors import ConfigError
from kvshim.config.loading import LoadedConfig, load
from kvshim.config.model import Config
from kvshim.config.settings import SettingWarning


def loaded(argv: Sequence[str], environ: Mapping[str, str] | None = None) -> LoadedConfig:
    outcome = load(argv, environ or {})
    assert isinstance(outcome, LoadedConfig)
    return outcome


def config_of(argv: Sequence[str], environ: Mapping[str, str] | None = None) -> Config:
    return loaded(argv, environ).config


def notices_of(
    argv: Sequence[str], environ: Mapping[str, str] | None = None
) -> tuple[SettingWarning, ...]:
    return loaded(argv, environ).notices


def refusal(argv: Sequence[str], environ: Mapping[str, str] | None = None) -> ConfigError:
    with pytest.raises(ConfigError) as caught:
        load(argv, environ or {})
    shown = with_procedure(caught.value)
    assert "\n" not in str(shown), "an operator is told one sentence"
    return shown
