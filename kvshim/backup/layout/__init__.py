"""The names and formats of backup files, and what a set of them can restore.

Within `backup`, it may import `destination`.
"""
