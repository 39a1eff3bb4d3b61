"""The commands that look inside a store or its backups."""
