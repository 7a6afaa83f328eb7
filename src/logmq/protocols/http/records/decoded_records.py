"""What a client wants to see of records, and their answers: with decoded keys and values if it asks for them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, NamedTuple

import msgspec
from msgspec import Meta

from logmq.config.kinds import ENCODING
from logmq.config.payload_encoding import PayloadEncoding
from logmq.errors import shown
from logmq.model import Topic
from logmq.protocols.http.context import Context
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.records.stored_records import DecodedAnswer, RecordAnswer, Values, answer_of
from logmq.protocols.http.requests.bodies import Query
from logmq.records.records import Record

if TYPE_CHECKING:
    from logmq.payloads.fields import Decoded


class View(NamedTuple):
    """How records are shown. Without own encodings those of the topic count."""

    values: Values = "text"
    decodes: bool = False
    key_encoding: PayloadEncoding | None = None
    value_encoding: PayloadEncoding | None = None


class DecodingQuery(Query, frozen=True, kw_only=True):
    """The parameters of all calls that return records."""

    decode: Annotated[bool, Meta(description="whether to add decoded keys and values")] = False
    key_encoding: (
        Annotated[str, Meta(description="decode keys as this, not as the topic's key.encoding says: msgpack")] | None
    ) = None
    value_encoding: (
        Annotated[str, Meta(description="decode values as this, not as its value.encoding says: avro:order.avsc")]
        | None
    ) = None

    def view(self, values: Values = "text") -> View:
        """What the client wants to see. An encoding asks for decoding, too. Raises: InvalidInput."""
        key = _encoding(self.key_encoding, "key_encoding")
        value = _encoding(self.value_encoding, "value_encoding")
        return View(values, self.decode or key is not None or value is not None, key, value)


def _encoding(text: str | None, name: str) -> PayloadEncoding | None:
    try:
        return None if text is None else PayloadEncoding.parse(text)
    except ValueError:
        raise InvalidInput(f"{shown(text or '')} is not an encoding; it takes {ENCODING.allowed}", name) from None


async def answers_of(
    context: Context, topic: Topic, partition: int, records: Sequence[Record], view: View
) -> list[RecordAnswer]:
    """Records in the form that is encoded as JSON."""
    answers = [answer_of(partition, record, view.values) for record in records]
    if not view.decodes:
        return answers
    decoder = await context.decoder()
    decoded = await decoder.decode(records, *encodings_of(topic, view))
    return [
        msgspec.structs.replace(answer, decoded=_answer(key, value))
        for answer, (key, value) in zip(answers, decoded, strict=True)
    ]


def encodings_of(topic: Topic, view: View) -> tuple[PayloadEncoding, PayloadEncoding]:
    """How keys and values are encoded."""
    return (
        view.key_encoding or PayloadEncoding.parse(topic.settings.key_encoding),
        view.value_encoding or PayloadEncoding.parse(topic.settings.value_encoding),
    )


def _answer(key: Decoded, value: Decoded) -> DecodedAnswer:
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
