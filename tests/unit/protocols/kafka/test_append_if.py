"""AppendIf answers every batch with an outcome, however malformed it is."""

from pathlib import Path
from random import Random

import msgspec
from tests.unit.protocols.kafka.admin_session import admin_session

from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.handlers.conditions import append_if_frame
from logmq.records.batches import HEADER_SIZE, header_at, with_body
from logmq.records.records import BatchRecord, encode
from logmq.wire.conditions import (
    APPEND_IF,
    AppendIfRequest,
    AppendIfResponse,
    ConditionalAppend,
    EndsAt,
    HasValue,
    LastIs,
)


async def test_malformed_batches_get_errors(tmp_path: Path) -> None:
    random = Random(1)
    whole = encode([BatchRecord(0, 0, b"key", b"value")])
    header = header_at(whole, 0)
    batches = [
        whole * 2,
        with_body(header._replace(record_count=0), b""),
        *(whole[:size] for size in range(0, len(whole), 7)),
        *(random.randbytes(100) for _ in range(5)),
        *(with_body(header, random.randbytes(len(whole) - HEADER_SIZE)) for _ in range(5)),
    ]
    async with admin_session(tmp_path) as client:
        await client.make("orders")
        for condition in (EndsAt(2**63), LastIs(b"key", 0, 2**63), LastIs(b"key", 9, 0), HasValue(b"", expected=True)):
            request = AppendIfRequest([ConditionalAppend("orders", None, condition, batch) for batch in batches])
            response = await append_if_frame(
                Frame(APPEND_IF, 0, 1, "", msgspec.msgpack.encode(request), 0), client.context
            )
            outcomes = msgspec.msgpack.decode(response[8:], type=AppendIfResponse).outcomes
            assert [outcome.stored for outcome in outcomes] == [None] * len(batches)
