"""Random bad weeks on the real program: docs/dev/suites.md#bad-weeks, and ADR 0057."""
