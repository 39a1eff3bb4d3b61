"""The jobs that grow with the backups' size or age, and the child process that runs them.

Within `backup`, it may import `restore`, `layout` and `destination`.
"""
