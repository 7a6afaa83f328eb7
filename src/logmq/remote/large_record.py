"""Stores a record whose JSON is too large for an HTTP request. The Python API sends its bytes as they are."""

import msgspec

from logmq.api.client import Client
from logmq.api.record import time_of
from logmq.client.address import Address
from logmq.client.errors import ServerError
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.records.new_records import contents_of
from logmq.wire.http.producing import NewRecord, Placed


def store_large_record(server: Address, topic: str, record: object) -> Placed:
    """Store a record that has the fields of `NewRecord`, durably. Raises: ServerError, ClientError."""
    try:
        (content,) = contents_of([msgspec.json.decode(msgspec.json.encode(record), type=NewRecord)])
    except (msgspec.ValidationError, InvalidInput) as error:
        raise ServerError("BAD_REQUEST", str(error)) from None
    with Client(server) as log:
        receipt = log.topic(topic).send(
            content.value,
            key=content.key,
            headers=list(content.headers),
            timestamp=None if content.timestamp_ms is None else time_of(content.timestamp_ms),
            partition=content.partition,
        )
    return Placed(receipt.partition, receipt.offset)
