"""Leaves the trace context out of messages for plain topics, which cannot store headers.

Kafka's protocol does not tell a producer the format of a topic. So a message is sent with its context, and again
without it if the broker refuses that. It keeps its place in the order of its partition.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import astuple

from logmq.api.arguments.values import Outgoing, ValueCodec, _headers
from logmq.api.kafka.produce import ProduceResult
from logmq.api.sending.sender import Sender, _Lane
from logmq.clock import monotonic
from logmq.opentelemetry.patches import Function, Patches

_REFUSAL = "a plain topic stores values only, no headers"
"""From the message of `ValuesOnly`, whose error code also has other causes."""
_REMEMBERED_S = 60.0
"""After this long, headers are tried again, since the topic may have been converted."""
_NO_HEADERS = _headers(())


class OptionalHeaders(dict[str, str]):
    """The trace context of a message that has no other headers."""


class _TracedMessage(Outgoing, gc=False):
    optional_size: int
    """The size of the `OptionalHeaders` at the end of the body; 0 once they have been removed."""


def allow_plain_topics(patches: Patches) -> None:
    """Remove `OptionalHeaders` from the messages of a topic that refuses them."""
    plain_until_s: dict[str, float] = {}

    def encode(original: Function, codec: ValueCodec, *arguments: Any) -> Any:
        message = original(codec, *arguments)
        *_, headers, _timestamp, _partition = arguments
        if not isinstance(headers, OptionalHeaders):
            return message
        fields: tuple[Any, ...] = (*astuple(message), len(_headers(headers)))
        traced = _TracedMessage(*fields)
        if monotonic() < plain_until_s.get(codec.topic, 0):
            _remove_context([traced])
        return traced

    def settle(original: Function, sender: Sender, lane: _Lane, answer: ProduceResult) -> Any:
        is_refused = answer.code and _REFUSAL in (answer.reason or "")
        if not is_refused or not _remove_context(lane.batch):
            return original(sender, lane, answer)
        plain_until_s[answer.topic] = monotonic() + _REMEMBERED_S
        _remove_context(lane.queue)
        lane.queue[:0] = lane.take()
        return None

    patches.wrap(ValueCodec, "outgoing", encode)
    patches.wrap(Sender, "_settle", settle)


def _remove_context(messages: list[Outgoing]) -> bool:
    """Returns whether any message was changed."""
    traced = [one for one in messages if isinstance(one, _TracedMessage) and one.optional_size]
    for message in traced:
        message.body = message.body[: -message.optional_size] + _NO_HEADERS
        message.optional_size = 0
    return bool(traced)
