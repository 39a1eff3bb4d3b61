"""Prometheus metrics of one node, under etcd's names wherever the meaning is the same.

Every group may import this one, which imports only `base` and `config`. `registry.Metrics`
holds all metrics. There is no global registry.
"""
