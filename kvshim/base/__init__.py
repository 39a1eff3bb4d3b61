"""Types, errors and small tools that every package uses.

It may import only `pb` and `raft`.
"""
