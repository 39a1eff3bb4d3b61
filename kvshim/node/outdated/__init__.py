"""A node whose data is provably outdated waits for the operator (ADR 0077). Event loop."""
