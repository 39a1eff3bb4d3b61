"""Random bad weeks on the real program: see README.md, and ADR 0057."""
