"""`kvshim join`: makes this machine a member of a cluster, and sets it up like the others."""
