"""Presents generated certificates to etcd and kvshim, and compares whom they admit."""
