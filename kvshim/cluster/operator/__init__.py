"""The operator's interface to a running node: the admin socket, the status and the diagnosis."""
