"""Builds a new store from the readable rows of a damaged one (docs/adr/0060)."""
