"""Records as they are returned to clients in JSON, with decoded keys and values if the request asks for them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import UNSET, Raw, UnsetType

from logmq.broker.consuming.records import NO_TIME, size_of
from logmq.config.kinds import ENCODING
from logmq.config.payload_encoding import PayloadEncoding
from logmq.errors import shown
from logmq.limits import JSON_DEPTH_MAX
from logmq.model import TopicMetadata
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.problems import InvalidInput
from logmq.records.records import BatchRecord
from logmq.values.json_depth import is_deeper_than
from logmq.wire.http.records import DecodedAnswer, DecodingQuery, HeaderAnswer, RecordAnswer, Values, field_of


def answer_of(
    partition: int, record: BatchRecord, values: Values = "text", decoded: DecodedAnswer | UnsetType = UNSET
) -> RecordAnswer:
    """A record in the form that is encoded as JSON."""
    value = field_of(record.value)
    return RecordAnswer(
        partition,
        record.offset,
        None if record.timestamp_ms == NO_TIME else record.timestamp_ms,
        field_of(record.key),
        _as_json(record.value, value) if values == "json" and isinstance(value, str) else value,
        [HeaderAnswer(name, field_of(field)) for name, field in record.headers],
        size_of(record),
        decoded,
    )


def _as_json(field: bytes | None, text: str) -> Any:
    """The value as JSON on one line, or its text if it is not JSON or is too deep for clients to parse."""
    assert field is not None
    if is_deeper_than(field, JSON_DEPTH_MAX):
        return text
    try:
        return Raw(msgspec.json.format(field, indent=-1))
    except msgspec.DecodeError:
        return text


if TYPE_CHECKING:
    from logmq.payloads.fields import DecodedPayload


class RecordView(NamedTuple):
    """How records are returned. An encoding that is None defaults to the topic's."""

    values: Values = "text"
    decodes: bool = False
    key_encoding: PayloadEncoding | None = None
    value_encoding: PayloadEncoding | None = None


def view_of(query: DecodingQuery, values: Values = "text") -> RecordView:
    """The view that a query asks for. Naming an encoding implies decoding. Raises: InvalidInput."""
    key = _encoding(query.key_encoding, "key_encoding")
    value = _encoding(query.value_encoding, "value_encoding")
    return RecordView(values, query.decode or key is not None or value is not None, key, value)


def _encoding(text: str | None, name: str) -> PayloadEncoding | None:
    try:
        return None if text is None else PayloadEncoding.parse(text)
    except ValueError:
        raise InvalidInput(f"{shown(text or '')} is not an encoding; use {ENCODING.allowed}", name) from None


async def answers_of(
    context: HttpContext, topic: TopicMetadata, partition: int, records: Sequence[BatchRecord], view: RecordView
) -> list[RecordAnswer]:
    """Records in the form that is encoded as JSON."""
    if not view.decodes:
        return [answer_of(partition, record, view.values) for record in records]
    decoder = await context.decoder()
    decoded = await decoder.decode(records, *encodings_of(topic, view))
    return [
        answer_of(partition, record, view.values, _answer(key, value))
        for record, (key, value) in zip(records, decoded, strict=True)
    ]


def encodings_of(topic: TopicMetadata, view: RecordView) -> tuple[PayloadEncoding, PayloadEncoding]:
    """How keys and values are encoded."""
    return (
        view.key_encoding or PayloadEncoding.parse(topic.settings.key_encoding),
        view.value_encoding or PayloadEncoding.parse(topic.settings.value_encoding),
    )


def _answer(key: DecodedPayload, value: DecodedPayload) -> DecodedAnswer:
    return DecodedAnswer(
        key.value,
        value.value,
        key.encoding,
        value.encoding,
        key.schema,
        value.schema,
        key.problem,
        value.problem,
    )
