"""Committed commands become changes of the store: deterministic, in log order, one at a time."""
