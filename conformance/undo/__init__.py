"""`kvshim undo` under a real API server, controllers, kubectl and Helm."""
