"""The HTTP/2 transport: its parts without sockets, and all of it with other makers' clients."""
