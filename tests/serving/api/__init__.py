"""Tests of the etcd v3 API over gRPC, against a real server process."""
