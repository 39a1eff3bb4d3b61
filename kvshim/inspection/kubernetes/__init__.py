"""Understands what Kubernetes stores: its keys, its objects, their changes, and how to undo them.

Pure, except that `table` reads `types.json` once. Only commands use this package; a serving node
never imports it.
"""
