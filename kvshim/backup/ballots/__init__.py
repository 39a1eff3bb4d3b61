"""The tie-breaker's ballots, in a folder or an object store."""
