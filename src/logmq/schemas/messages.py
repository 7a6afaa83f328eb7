"""What the broker and a worker process send each other: four bytes with the size, then MessagePack."""

import struct

import msgspec

from logmq.schemas.values import Source

SIZE = struct.Struct(">I")


class Request(msgspec.Struct, frozen=True):
    """A call of a function in operations.py, with the sources as its first arguments and the words as the rest."""

    operation: str
    sources: list[Source]
    words: tuple[str, ...]
    time_max_s: float


class Response(msgspec.Struct, frozen=True):
    """The function's result, or the name of a class in errors.py with its message as the only text."""

    texts: list[str]
    error: str = ""


def framed(message: Request | Response) -> bytes:
    """The bytes to send."""
    body = msgspec.msgpack.encode(message)
    return SIZE.pack(len(body)) + body
