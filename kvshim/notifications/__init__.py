"""Tells a person about problems and repairs, and calls the heartbeat URL (ADR 0045)."""
