"""The former name of `raft.backoff`."""

from raft.backoff import PAUSE_SECONDS, PAUSE_SECONDS_MAX, Backoff

__all__ = ["PAUSE_SECONDS", "PAUSE_SECONDS_MAX", "Backoff"]
