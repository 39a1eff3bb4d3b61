"""Turns Dqlite's directory or a `microk8s dbctl` backup into kine's SQLite file.

docs/design/importing.md has the reasons.
"""
