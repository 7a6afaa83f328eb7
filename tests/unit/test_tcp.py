"""What the kernel tells about a real connection."""

import socket

from tests.support.waiting import until

from logmq.runtime.tcp import Traffic, send_keepalives, traffic_of


def test_a_socket_shows_what_it_has_received_where_the_kernel_tells() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        send_keepalives(client)
        with server.accept()[0] as accepted:
            accepted.sendall(b"12345")
            until(lambda: traffic_of(client).received_size == (5 if hasattr(socket, "TCP_INFO") else 0))
        assert client.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    assert traffic_of(client) == Traffic()
