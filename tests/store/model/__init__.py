"""A simple in-memory model of etcd, and the production packages that are compared with it."""
