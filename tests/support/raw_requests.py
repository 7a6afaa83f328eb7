"""Requests as bytes, for tests that send them in pieces, or do not read the responses."""

import struct

METADATA = struct.pack(">ihhih", 18, 3, 1, 7, 4) + b"test" + struct.pack(">i", -1)
"""Metadata, version 1: all topics. Its correlation id is 7."""


def fetch(topic: bytes, offset: int = 0) -> bytes:
    """Fetch, version 4: a megabyte of partition 0 from this offset on."""
    head = struct.pack(">hhih", 1, 4, 8, 4) + b"test"
    body = struct.pack(">iiiibi", -1, 0, 1, 1 << 20, 0, 1) + struct.pack(">h", len(topic)) + topic
    request = head + body + struct.pack(">iiqi", 1, 0, offset, 1 << 20)
    return struct.pack(">i", len(request)) + request


def get(target: bytes) -> bytes:
    return b"GET %b HTTP/1.1\r\nHost: localhost\r\n\r\n" % target


OPENINGS = {
    "text": b"CONSUME large 0 1000\n",
    "kafka": fetch(b"large"),
    "http": get(b"/topics/large/records?offset=earliest&count=1000"),
    "stream": get(b"/topics/large/stream?offset=earliest"),
}
"""A request with a large answer in each protocol."""

SLOWLY = {
    "text": (b"PRODUCE slow hello\n", b"OK "),
    "kafka": (METADATA, b"\x00\x00"),  # the size of a small answer
    "http": (get(b"/healthz"), b"HTTP/1.1 200"),
}
"""A short request in each protocol, and how its answer begins."""
