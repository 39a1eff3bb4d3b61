"""Proposing commands to the log, and this member's view of the leader."""
