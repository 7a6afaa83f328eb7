"""The message of a tick. It has the key, the value and the headers of its schedule, and two more headers:

logmq-schedule        the name of the schedule
logmq-schedule-time   the time for which the tick was scheduled, in milliseconds since the epoch

The call of a task also gets the field `id`: a uuid that follows from that time and from a secret of the schedule.
"""

from collections.abc import Sequence
from hashlib import blake2s

from logmq.broker.producing.contents import Content
from logmq.broker.producing.rules import check_keyed, check_size
from logmq.broker.schedules.table import Definition
from logmq.errors import InvalidSchedule, MessageTooLarge
from logmq.limits import SCHEDULE_MESSAGE_SIZE_MAX
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records.batches import LOG_APPEND_TIME, NO_PRODUCER, header_at
from logmq.records.job_headers import DEDUP_ID, TREE, accept_headers, with_due_time, with_expiry_time
from logmq.records.records import batch_of, encode_fields
from logmq.runtime.sources import random_bytes
from logmq.storage.engine import Append, ProducerBatch
from logmq.wire.http.schedules import NAME_HEADER
from logmq.wire.job_records import identity_in

TIME_HEADER = "logmq-schedule-time"


def check_message(message: Content, now_ms: int) -> None:
    """Check that a schedule can have this message, whatever its topic.

    Raises: InvalidSchedule, InvalidJobHeader, MessageTooLarge.
    """
    if message.size > SCHEDULE_MESSAGE_SIZE_MAX:
        raise MessageTooLarge(message.size, SCHEDULE_MESSAGE_SIZE_MAX, "a schedule allows at most {}")
    for name, _ in message.headers:
        if name in {NAME_HEADER, TIME_HEADER}:
            raise InvalidSchedule(f"the broker adds the header {name} itself; leave it out", "headers")
        if name == DEDUP_ID:
            reason = f"with the header {name}, queues would drop later ticks as duplicates"
            raise InvalidSchedule(f"{reason}; leave it out, since each tick is sent once", "headers")
        if name == TREE:
            raise InvalidSchedule(f"a tree that gets ticks would never end; leave out the header {name}", "headers")
    accept_headers(message.headers, now_ms)


def checked_size(topic: TopicMetadata, message: Content) -> int:
    """The size of a message that the topic accepts now. Raises: InvalidSchedule, MessageTooLarge, KeyMissing."""
    if topic.format is Format.PLAIN:
        reason = f"ticks have headers, which the plain topic {topic.name} cannot store"
        raise InvalidSchedule(f"{reason}; convert it with: logmq topic convert {topic.name}", "topic")
    check_size(topic, size := message.size)
    check_keyed(topic, message.key is not None)
    return size


def message_of(definition: Definition, tick_ms: int) -> Content:
    """The message of a tick. Its delay and expiry count from the tick, however late. Raises: InvalidJobHeader."""
    headers = definition.headers and with_expiry_time(with_due_time(definition.headers, tick_ms), tick_ms)
    added = (NAME_HEADER, definition.name.encode()), (TIME_HEADER, b"%d" % tick_ms)
    value = definition.value
    if value is not None and definition.uuid_key is not None:
        uuid = _uuid_of(tick_ms, definition.uuid_key)
        value = b'{"id":"%b",%b' % (uuid, value.partition(b"{")[2])  # searches expect the field `names` at the end
    return Content(value, definition.key, headers + added)


def _uuid_of(tick_ms: int, key: bytes) -> bytes:
    """Of version 7, as those of all jobs. It has no hyphens, since Django uses it as the id of a result."""
    digits = blake2s(b"%d" % tick_ms, digest_size=9, key=key).hexdigest().encode()
    return b"%012x7%b8%b" % (tick_ms, digits[:3], digits[3:])


def new_uuid_key(value: bytes | None) -> bytes:
    """The secret for a schedule that calls a task. Raises: InvalidSchedule."""
    task, uuid = identity_in(value)
    if task is None or uuid is not None:
        raise InvalidSchedule('with is_task, the value must be a call without an id, such as {"task": "a"}', "value")
    return random_bytes(16)


def encode_batch(topic: TopicMetadata, messages: Sequence[Content], now_ms: int, producer: tuple[int, int]) -> bytes:
    """One batch with these messages. `producer` is an id and an epoch, of which it is the only batch."""
    count = len(messages)
    keys, values = [one.key for one in messages], [one.value for one in messages]
    return batch_of(
        body=encode_fields(keys, values, [one.headers for one in messages], [0] * count, range(count)),
        base_offset=0,
        last_offset_delta=count - 1,
        record_count=count,
        base_timestamp_ms=now_ms,
        max_timestamp_ms=now_ms,
        attributes=LOG_APPEND_TIME if topic.settings.stamps_records else 0,
        producer=(*producer, -1 if producer[0] == NO_PRODUCER else 0),
    )


def append_of(partition: TopicPartition, batch: bytes) -> Append:
    """The append of a batch from `encode_batch`."""
    header = header_at(batch, 0)
    producer = None if header.producer_id == NO_PRODUCER else ProducerBatch.of(header, batch, 0)
    return Append(partition, batch, (0,), (0,), header.record_count, header.max_timestamp_ms, producer)
