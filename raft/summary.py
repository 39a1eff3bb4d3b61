"""The name of `raft.storage.summary` in 0.2.0."""

from raft.storage.summary import LogSummary, summarize, term_in

__all__ = ["LogSummary", "summarize", "term_in"]
