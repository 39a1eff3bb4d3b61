"""Errors of the command line, the environment and the config file.

Each error is one sentence for the operator. The CLI prints it and exits with `exit_code`, which is
etcd's: 2 for a command line that cannot be parsed, 1 for contradictory settings.
"""

from kvshim.base.errors import KvshimError


class ConfigError(KvshimError):
    """The settings can be read, but are impossible, contradictory or refused."""

    exit_code = 1


class UsageError(ConfigError):
    """The command line cannot be parsed: an unknown flag, or a missing or malformed value."""

    exit_code = 2
