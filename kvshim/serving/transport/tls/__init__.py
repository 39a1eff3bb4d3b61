"""TLS for clients and peers: options, contexts, certificate checks, and the listener."""
