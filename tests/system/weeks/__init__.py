"""Random bad weeks on the real program: see README.md, and docs/design/releases.md."""
