"""Measures what a busy machine does not change: instructions of requests, and memory at rest."""
