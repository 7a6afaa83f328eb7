"""Ports for the servers of tests, and for servers that must be absent."""

import socket


def free_ports(count: int) -> list[int]:
    """Ports that nobody listens on, and that the system gives to no other test for a minute."""
    return [_reserved_port() for _ in range(count)]


def refusing_address() -> str:
    """A `host:port` of this test's own that refuses connections."""
    return f"127.0.0.1:{_reserved_port()}"


def _reserved_port() -> int:
    """The side of a connection that closes first keeps its port in TIME_WAIT: only who names it can bind it."""
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()):
        server.accept()[0].close()
        port: int = server.getsockname()[1]
    return port
