"""A node whose data is provably outdated waits for the operator. Event loop.

docs/design/recovery.md has the reasons.
"""
