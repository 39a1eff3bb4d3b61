"""A second name of `RaftLog`, which the docs of 0.8.0 show."""

from raft.raft_log import RaftLog as Node

__all__ = ["Node"]
