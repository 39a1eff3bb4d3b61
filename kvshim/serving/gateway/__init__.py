"""etcd's API as JSON over HTTP, mapped as by grpc-gateway; the handlers are those of gRPC.

`routes` names the paths, `mapping` converts between JSON and messages, `values` splits a stream of
JSON into values, `calls` is a request as handlers see it, `gateway` runs them.
"""
