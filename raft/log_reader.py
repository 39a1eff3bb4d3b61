"""The name of `raft.storage.log_reader` in 0.2.0."""

from raft.storage.log_reader import LogPart, read_after

__all__ = ["LogPart", "read_after"]
