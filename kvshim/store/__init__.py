"""One member's data: etcd's model in SQLite, changed only by the log's committed commands.

It may import the foundations.
"""
