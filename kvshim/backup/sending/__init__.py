"""What a node does while it sends backups, and which member that is.

Within `backup`, it may import `work`, `restore`, `layout` and `destination`.
"""
