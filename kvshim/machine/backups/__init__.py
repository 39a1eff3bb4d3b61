"""Reaches a backup destination from this machine: its address, credentials and keys."""
