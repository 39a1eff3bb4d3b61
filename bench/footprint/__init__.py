"""Measures the memory, CPU and disk writes of a datastore under Kubernetes."""
