"""The name of `raft.storage.database` in 0.2.0."""

from raft.storage.database import LogOptions, has_content

__all__ = ["LogOptions", "has_content"]
