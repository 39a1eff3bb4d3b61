"""Clients of other servers of etcd's API, for the command line. They block the calling thread."""
