"""The cluster's members: their list, their roles, their addresses and common version."""
