"""Folders and object stores behind one interface, which knows nothing of the files' meaning."""
