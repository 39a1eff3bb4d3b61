"""A throw-away etcd server for tests. It ends with the process that started it.

    from kvshim.testing import server

    with server() as etcd:
        client = MyClient(etcd.host, etcd.port)

pytest has the fixtures `etcd` and `etcd_server`. See docs/testing.md.
"""

from kvshim.testing.throwaway import Server, ServerError, cluster, server

__all__ = ["Server", "ServerError", "cluster", "server"]
