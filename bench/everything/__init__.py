"""`make bench-everything`: each command and each kind of request, at two sizes, beside etcd."""
