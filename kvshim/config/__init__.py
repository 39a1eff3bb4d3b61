"""Reads flags, environment and config file as etcd does, into one frozen `Config`."""
