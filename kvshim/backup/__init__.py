"""Backups in a directory or an object store: naming, upload, verification, retention, restore.

It may import `cluster`, `store` and the foundations.
"""
