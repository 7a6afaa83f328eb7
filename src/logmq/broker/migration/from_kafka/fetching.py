"""A consumer of Kafka's committed records. It joins no group and commits nothing.

If Kafka deletes records before they are read, the consumer goes on at the new start of the log, so the caller has to
check the start afterwards.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import confluent_kafka as kafka
from confluent_kafka import KafkaError, KafkaException

from logmq.broker.consuming.records import NO_TIME
from logmq.broker.migration.from_kafka.errors import SourceUnreachable
from logmq.broker.migration.from_kafka.properties import without_secrets
from logmq.broker.migration.from_kafka.source import Source
from logmq.errors import MigrationRefused
from logmq.limits import GIB, KIB, MIB
from logmq.model import TopicPartition
from logmq.records.records import BatchRecord
from logmq.runtime.clock import SYSTEM_CLOCK

_MESSAGES_AT_ONCE = 1000
_WAIT_S = 0.05
_SILENCE_MAX_S = 120.0

_CONSUMER = {
    "group.id": "logmq-migrate",  # the client needs one, but never uses it
    "enable.auto.commit": False,
    "enable.auto.offset.store": False,
    "isolation.level": "read_committed",
    "auto.offset.reset": "earliest",
    "enable.partition.eof": True,
    "check.crcs": True,
    "fetch.max.bytes": 2 * MIB,  # the client decompresses a whole response at once
    "receive.message.max.bytes": GIB,  # this also limits the buffer for zstd, which grows in large steps
    "queued.max.messages.kbytes": 32 * MIB // KIB,
    "fetch.wait.max.ms": 500,  # before 3.8, Kafka cancels a read from tiered storage after this time
    "fetch.queue.backoff.ms": 5,  # by default, the client pauses for a second whenever its queue is full
}


@contextmanager
def fetching(source: Source, starts: Mapping[TopicPartition, int]) -> Iterator[Fetcher]:
    """Read these partitions from these offsets on. Raises: MigrationRefused."""
    try:
        consumer = kafka.Consumer({**source.client_properties, **_CONSUMER})
        try:
            yield Fetcher(source, consumer, starts)
        finally:
            consumer.close()
    except KafkaException as error:
        raise _refusal(source, "records", error.args[0]) from None


class Fetcher:
    """Created by `fetching`. Its calls block."""

    def __init__(self, source: Source, consumer: Any, starts: Mapping[TopicPartition, int]) -> None:
        self._source = source
        self._consumer = consumer
        self._partitions = set(starts)
        self._heard_s = SYSTEM_CLOCK.monotonic()
        consumer.incremental_assign([kafka.TopicPartition(*partition, start) for partition, start in starts.items()])

    def keep_only(self, partitions: Collection[TopicPartition]) -> None:
        """Stop reading all other partitions."""
        if len(partitions) < len(self._partitions):
            finished = self._partitions.difference(partitions)
            self._partitions -= finished
            self._consumer.incremental_unassign([kafka.TopicPartition(*one) for one in finished])

    def next_messages(self) -> list[Any]:
        """Records and ends of partitions, after a short wait at most. Raises: SourceUnreachable, MigrationRefused."""
        # A call that waits for many messages would hold any number of bytes, so only a call for one may wait.
        received = self._consumer.consume(_MESSAGES_AT_ONCE, 0) or self._consumer.consume(1, _WAIT_S)
        messages = [one for one in received if one.error() is None or self._check_is_end(one)]

        now_s = SYSTEM_CLOCK.monotonic()
        if messages:
            self._heard_s = now_s
        elif now_s - self._heard_s > _SILENCE_MAX_S:
            raise SourceUnreachable(
                f"Kafka has sent nothing of {min(self._partitions)} for {_SILENCE_MAX_S:.0f} s",
                "the partition has no leader, or has just lost its last records; run the command again",
            )
        return messages

    def _check_is_end(self, event: Any) -> bool:
        code = event.error().code()
        if code == KafkaError._PARTITION_EOF:
            return True
        if code == KafkaError.GROUP_AUTHORIZATION_FAILED:  # the client looks for a coordinator that it never needs
            return False
        what = TopicPartition(event.topic(), event.partition()) if event.topic() else "records"
        raise _refusal(self._source, str(what), event.error())


def _refusal(source: Source, what: str, error: KafkaError) -> MigrationRefused:
    return MigrationRefused(f"cannot read {what} in Kafka: {without_secrets(error.str(), source.client_properties)}")


def is_end(message: Any) -> bool:
    """Whether a message of `next_messages` says that its partition has no record before the message's offset."""
    return message.error() is not None


def record_of(message: Any) -> BatchRecord:
    """The record in a message. The format of Kafka 0.9 has no time. Raises: MigrationRefused."""
    time_type, time_ms = message.timestamp()
    if time_type == kafka.TIMESTAMP_NOT_AVAILABLE:
        time_ms = NO_TIME
    return BatchRecord(message.offset(), time_ms, message.key(), message.value(), _headers(message))


def _headers(message: Any) -> tuple[tuple[str, bytes | None], ...]:
    try:
        return tuple(message.headers() or ())
    except UnicodeDecodeError, SystemError:  # the client wraps the first in the second
        raise MigrationRefused(
            f"the record at offset {message.offset()} of {message.topic()}/{message.partition()} has a header whose"
            f" name is not UTF-8, and cannot be copied: leave its topic out with --exclude-topic {message.topic()}"
        ) from None
