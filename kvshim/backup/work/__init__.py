"""The jobs that grow with the backups' size or age. A child, `backup.worker`, runs them.

Within `backup`, it may import `restore`, `layout` and `destination`.
"""
