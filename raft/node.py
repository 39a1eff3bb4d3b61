"""The name of `raft.raft_log` in 0.1.0."""

from raft.raft_log import RaftLog as Node

__all__ = ["Node"]
