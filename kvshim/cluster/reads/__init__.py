"""Linearizable reads, reader threads and read-ahead."""
