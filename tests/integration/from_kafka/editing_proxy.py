"""A proxy that changes responses, so that a broker behaves as a cluster with faults or as a hosted service."""

import io
import socket
import struct
from collections.abc import Callable
from typing import Any, BinaryIO

from kio.serial import entity_reader, entity_writer
from tests.integration.cluster.tcp_proxy import TcpProxy

from logmq.protocols.kafka.schemas import response_schema

FETCH, LIST_OFFSETS, METADATA, OFFSET_FETCH, DESCRIBE_GROUPS, LIST_GROUPS, DESCRIBE_CONFIGS = 1, 2, 3, 9, 15, 16, 32

Edit = Callable[[Any], Any]
"""Gets a response as a dataclass of kio, and returns the one to send. An OSError closes the connection."""


class EditingProxy(TcpProxy):
    def __init__(self, target: str) -> None:
        super().__init__(target)
        self.edits: dict[int, Edit] = {}
        """By the key of the API."""

    def edit_once(self, api: int, edit: Edit) -> None:
        def edit_and_end(response: Any) -> Any:
            return edit(response) if self.edits.pop(api, None) else response

        self.edits[api] = edit_and_end

    def _pass_on(self, pair: tuple[socket.socket, socket.socket]) -> None:
        client, server = pair
        server.settimeout(None)
        with client.makefile("rb") as requests, server.makefile("rb") as responses:
            while request := _read_frame(requests):
                server.sendall(request)
                response = _read_frame(responses)  # no client of these tests has a request without a response

                api, version = struct.unpack_from(">hh", request, 4)
                if response and (edit := self.edits.get(api)) is not None:
                    response = _edited(response, response_schema(api, version), edit)
                client.sendall(response)


def _read_frame(stream: BinaryIO) -> bytes:
    """A request or a response with its size. Empty if the connection has ended."""
    size = stream.read(4)
    return size + stream.read(int.from_bytes(size))


def _edited(frame: bytes, schema: Any, edit: Edit) -> bytes:
    body_start = 8 + schema.__flexible__  # after the size, the correlation id, and perhaps the count of tagged fields
    response, _ = entity_reader(schema)(frame, body_start)
    body = io.BytesIO()
    entity_writer(schema)(body, edit(response))
    rest = frame[4:body_start] + body.getvalue()
    return len(rest).to_bytes(4) + rest
