"""Random bad weeks on the real program: docs/bad-weeks.md, and ADR 0057."""
