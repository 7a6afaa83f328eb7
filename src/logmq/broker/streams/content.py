"""Turns bodies into records and back.

bytes    a body is one record, or several if it is large; reading joins the values
JSON     each message is a record: the body, or the elements of an array; reading returns an array
"""

from collections.abc import Iterator, Sequence
from itertools import accumulate

import msgspec

from logmq.broker.producing.runs import runs
from logmq.broker.producing.values import encode_batch
from logmq.broker.streams.refusals import NotMessages
from logmq.broker.streams.state import DurableStream
from logmq.broker.streams.text import character_end
from logmq.errors import MessageTooLarge
from logmq.limits import STREAM_RECORD_SIZE_MAX
from logmq.model import TopicMetadata, TopicPartition
from logmq.records.json_input import syntax_problem
from logmq.storage.engine import Append

_MESSAGES = msgspec.json.Decoder(list[msgspec.Raw])
_MESSAGE = msgspec.json.Decoder(msgspec.Raw)
_SPACE = b" \t\r\n"
_OVERHEAD_SIZE = 1024
"""The most that a batch contains besides the values."""
_RECORD_OVERHEAD_SIZE = 16
"""About what a record adds to its value."""


def messages_of(body: bytes) -> list[bytes]:
    """The messages of a JSON body, unchanged. Raises: NotMessages."""
    text = body.strip(_SPACE)
    try:
        body.decode()  # msgspec skips strings without checking their encoding
        if text.startswith(b"["):
            return [bytes(message) for message in _MESSAGES.decode(text)]
        return [bytes(_MESSAGE.decode(text))]
    except UnicodeDecodeError as error:
        raise NotMessages(f"the body is not UTF-8 (byte {error.start})") from None
    except msgspec.DecodeError as error:
        raise NotMessages(f"the body is not JSON: {syntax_problem(text, error)}") from None
    except RecursionError:
        raise NotMessages("the body is nested too deeply") from None


def payloads_of(stream_is_json: bool, body: bytes, topic: TopicMetadata) -> list[bytes]:
    """Split a body into the values of records. Raises: NotMessages, MessageTooLarge."""
    limit = topic.settings.message_size_max_bytes - _OVERHEAD_SIZE
    if stream_is_json:
        text = body.strip(_SPACE)
        if len(text) > limit and not text.startswith(b"["):
            raise MessageTooLarge(len(text), limit)
        messages = messages_of(body)
        for message in messages:
            if len(message) > limit:
                raise MessageTooLarge(len(message), limit)
        return messages
    return list(_pieces(body, max(1, min(STREAM_RECORD_SIZE_MAX, limit))))


def _pieces(body: bytes, size_max: int) -> Iterator[bytes]:
    """A large body in pieces. If it is text, each of them is too, so that other protocols show it as such."""
    start = 0
    while start < len(body):
        end = start + size_max
        if end < len(body):
            end = max(character_end(body, end), start + 1)
        yield body[start:end]
        start = end


def append_of(topic: TopicMetadata, payloads: Sequence[bytes], now_ms: int) -> Append:
    """Records, at least one, as batches."""
    limit = min(STREAM_RECORD_SIZE_MAX, topic.settings.message_size_max_bytes - _OVERHEAD_SIZE)
    groups = list(runs(payloads, [len(payload) + _RECORD_OVERHEAD_SIZE for payload in payloads], limit))
    batches = [encode_batch(group, now_ms) for group in groups]
    starts = list(accumulate(map(len, batches), initial=0))
    offsets = list(accumulate(map(len, groups), initial=0))
    return Append(
        TopicPartition(topic.name, 0), b"".join(batches), starts[:-1], offsets[:-1], len(payloads), timestamp_ms=now_ms
    )


def joined(stream: DurableStream, values: Sequence[bytes | None]) -> bytes:
    """The answer to a reader: the joined bytes, or the messages as an array."""
    if not stream.is_json:
        return b"".join([value for value in values if value])
    array = b"[" + b",".join([b"null" if value is None else value for value in values]) + b"]"
    try:
        if len(_MESSAGES.decode(array)) == len(values):
            return array
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        pass
    return b"[" + b",".join([_as_message(value) for value in values]) + b"]"


def _as_message(value: bytes | None) -> bytes:
    """A value as JSON; as a string if it is not JSON, since other protocols may have stored it."""
    try:
        if value is not None:
            value.decode()
            _MESSAGE.decode(value)
            return value
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return msgspec.json.encode((value or b"").decode("utf-8", "replace"))
    return b"null"
