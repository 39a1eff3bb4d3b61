"""Chooses a backup and a moment, and rebuilds or verifies the store.

Within `backup`, it may import `layout` and `destination`.
"""
