"""Writes etcd's snapshots, and reads the data of etcd, kine and Dqlite."""
