"""As much of AMQP 0-9-1 as it takes to fill a queue and to work on it, on channel 1 of a blocking socket.

type u8 | channel u16 | size u32 | payload | 0xCE        the payload of a method starts with its class and its id
"""

import socket
import struct

FRAME_END = b"\xce"
_METHOD, _CONTENT_HEADER, _BODY = 1, 2, 3
_HEADER = struct.Struct(">BHI")


def _frame(kind: int, channel: int, payload: bytes) -> bytes:
    return _HEADER.pack(kind, channel, len(payload)) + payload + FRAME_END


def _method(class_id: int, method_id: int, arguments: bytes, channel: int = 1) -> bytes:
    return _frame(_METHOD, channel, struct.pack(">HH", class_id, method_id) + arguments)


def _short(text: bytes) -> bytes:
    return bytes([len(text)]) + text


def _long(text: bytes) -> bytes:
    return struct.pack(">I", len(text)) + text


def _ask(connection: socket.socket, request: bytes, class_id: int, method_id: int) -> bytes:
    """Send a request, and return the arguments of the answer, which must be this method."""
    connection.sendall(request)
    with connection.makefile("rb", buffering=0) as stream:
        _, _, size = _HEADER.unpack(stream.read(_HEADER.size))
        payload = b""
        while len(payload) <= size:
            payload += stream.read(size + 1 - len(payload))
    assert struct.unpack_from(">HH", payload) == (class_id, method_id), payload
    return payload[4:-1]


def open_channel(connection: socket.socket) -> None:
    """Log in as the default user, without heartbeats."""
    _ask(connection, b"AMQP\x00\x00\x09\x01", 10, 10)
    login = _long(b"") + _short(b"PLAIN") + _long(b"\0guest\0guest") + _short(b"en_US")
    limits = _ask(connection, _method(10, 11, login, 0), 10, 30)
    _ask(connection, _method(10, 31, limits[:6] + b"\0\0", 0) + _method(10, 40, _short(b"/") + b"\0\0", 0), 10, 41)
    _ask(connection, _method(20, 10, b"\0"), 20, 11)


def declare_quorum_queue(connection: socket.socket, name: bytes) -> int:
    """Create the queue if it is missing, and return how many messages it has."""
    durable, table = b"\x02", _long(_short(b"x-queue-type") + b"S" + _long(b"quorum"))
    answer = _ask(connection, _method(50, 10, b"\0\0" + _short(name) + durable + table), 50, 11)
    return struct.unpack_from(">I", answer, 1 + len(name))[0]


def publish(queue: bytes, body: bytes) -> bytes:
    """The frames of a message. A quorum queue stores every message durably."""
    header = _frame(_CONTENT_HEADER, 1, struct.pack(">HHQH", 60, 0, len(body), 0))
    return _method(60, 40, b"\0\0" + _short(b"") + _short(queue) + b"\0") + header + _frame(_BODY, 1, body)


def consume_singly(connection: socket.socket, queue: bytes) -> None:
    """Subscribe with a prefetch of one."""
    _ask(connection, _method(60, 10, struct.pack(">IHB", 0, 1, 0)), 60, 11)
    _ask(connection, _method(60, 20, b"\0\0" + _short(queue) + _short(b"w") + b"\0" + _long(b"")), 60, 21)


def acknowledge(delivery: bytes) -> bytes:
    """The acknowledgement of a message that `consume_singly` has brought."""
    tag_position = _HEADER.size + 4 + len(_short(b"w"))
    return _method(60, 80, delivery[tag_position : tag_position + 8] + b"\0")
