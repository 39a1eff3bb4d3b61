"""Serves `kvshim.base.rpc` methods to clients: listening sockets, TLS, and the gRPC servers.

Only the modules named `grpcio_*` import grpc. `http2` is this project's own server; `tls` and the
other modules serve both. `client` connects to other servers.
"""
