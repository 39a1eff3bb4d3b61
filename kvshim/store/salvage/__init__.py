"""Builds a new store from the readable rows of a damaged one.

docs/design/repair.md has the reasons.
"""
