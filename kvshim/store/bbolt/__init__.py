"""bbolt, the file format of etcd's database: a writer in key order, and a reader."""
