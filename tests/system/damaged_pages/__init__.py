"""One real node without backups, and one damaged page of its store."""
