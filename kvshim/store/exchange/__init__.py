"""Writes and reads etcd's database file, and reads kine's table in PostgreSQL."""
