"""Reads ranges of offsets from Kafka, without the records of aborted transactions, and returns them as batches.

The consumer joins no group and commits nothing. If Kafka deletes records before they are read, the consumer goes on at
the new start of the log, so the caller has to check the start afterwards.
"""

from __future__ import annotations

from collections.abc import Generator, Mapping
from typing import Any, NamedTuple

import confluent_kafka as kafka
from confluent_kafka import KafkaError

from logmq.broker.migration.from_kafka.batching import Batcher, Piece
from logmq.broker.migration.from_kafka.errors import SourceUnreachable, WrongCopy
from logmq.broker.migration.from_kafka.source import Source
from logmq.errors import MigrationRefused
from logmq.limits import KIB, MIB
from logmq.model import TopicPartition
from logmq.records.batches import Compression
from logmq.records.records import BatchRecord
from logmq.runtime.clock import SYSTEM_CLOCK

_ROUND_SIZE = 8 * MIB
_ROUND_S = 0.5
"""A round of reading ends after so many bytes of records, or after this time."""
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
    "queued.max.messages.kbytes": 32 * MIB // KIB,
    "fetch.wait.max.ms": 10,
    "fetch.queue.backoff.ms": 5,  # by default, the client pauses for a second whenever its queue is full
}


class Wanted(NamedTuple):
    """The offsets `[start, end)` of a partition."""

    start: int
    end: int
    last_copied: BatchRecord | None = None
    """The last record before `start`. It is read again, to see that Kafka's log is still the one that was copied."""


def read(
    source: Source, wanted: Mapping[TopicPartition, Wanted], compression: Compression
) -> Generator[list[Piece], None, None]:
    """Rounds of pieces, at most one for each partition, until all ranges are covered. A round may be empty.

    Raises: WrongCopy, SourceUnreachable, MigrationRefused.
    """
    if not wanted:
        return
    with source.asking("read records"):
        consumer = kafka.Consumer({**source.client_properties, **_CONSUMER})
        try:
            reader = _Reader(source, consumer, wanted, compression)
            while not reader.is_done:
                yield reader.next_round()
        finally:
            consumer.close()


class _Reader:
    def __init__(
        self, source: Source, consumer: Any, wanted: Mapping[TopicPartition, Wanted], compression: Compression
    ) -> None:
        self._source = source
        self._consumer = consumer
        self._unfinished: dict[tuple[str, int], tuple[Wanted, Batcher]] = {
            partition: (one, Batcher(partition, one.start, compression)) for partition, one in wanted.items()
        }
        self._finished: list[Batcher] = []
        """Those that have reached their end in this round."""
        self._heard_s = SYSTEM_CLOCK.monotonic()
        consumer.incremental_assign(
            [
                kafka.TopicPartition(*partition, one.last_copied.offset if one.last_copied else one.start)
                for partition, one in wanted.items()
            ]
        )

    @property
    def is_done(self) -> bool:
        return not self._unfinished

    def next_round(self) -> list[Piece]:
        size = 0
        deadline_s = SYSTEM_CLOCK.monotonic() + _ROUND_S
        while self._unfinished and size < _ROUND_SIZE and SYSTEM_CLOCK.monotonic() < deadline_s:
            size += sum(map(self._add, self._next_messages()))

        finished, self._finished = self._finished, []
        if finished:
            self._consumer.incremental_unassign([kafka.TopicPartition(*one.partition) for one in finished])
        batchers = [*finished, *(batcher for _, batcher in self._unfinished.values())]
        return [piece for batcher in batchers if (piece := batcher.take()) is not None]

    def _next_messages(self) -> list[Any]:
        # A call that waits for many messages would hold any number of bytes, so only a call for one may wait.
        messages: list[Any] = self._consumer.consume(_MESSAGES_AT_ONCE, 0) or self._consumer.consume(1, _WAIT_S)
        now_s = SYSTEM_CLOCK.monotonic()
        if any(map(self._is_progress, messages)):
            self._heard_s = now_s
        elif now_s - self._heard_s > _SILENCE_MAX_S:
            _, batcher = next(iter(self._unfinished.values()))
            raise SourceUnreachable(
                f"Kafka has sent nothing of {batcher.partition} for {_SILENCE_MAX_S:.0f} s: check the partition's"
                " leader, and run the command again"
            )
        return messages

    @staticmethod
    def _is_progress(message: Any) -> bool:
        return message.error() is None or message.error().code() == KafkaError._PARTITION_EOF

    def _add(self, message: Any) -> int:
        """Handle a record or an event, and return the size of what was added."""
        key = message.topic(), message.partition()
        error = message.error()
        if error is not None and error.code() != KafkaError._PARTITION_EOF:
            self._check(error, key)
            return 0
        if key not in self._unfinished:
            return 0

        wanted, batcher = self._unfinished[key]
        offset = message.offset()
        if offset >= wanted.end:
            self._finish(key)
        if offset >= wanted.end or error is not None:
            return 0

        time_type, time_ms = message.timestamp()
        record = BatchRecord(offset, time_ms, message.key(), message.value(), _headers(message))
        size = 0
        if offset >= batcher.next_offset:
            size = batcher.add(record, has_append_time=time_type == kafka.TIMESTAMP_LOG_APPEND_TIME)
        elif record != wanted.last_copied:
            reason = f"Kafka has another record at offset {offset} of {batcher.partition} than the one that was copied"
            raise WrongCopy(batcher.partition.topic, reason)
        if offset + 1 == wanted.end:
            self._finish(key)
        return size

    def _finish(self, key: tuple[str, int]) -> None:
        wanted, batcher = self._unfinished.pop(key)
        batcher.end_at(wanted.end)
        self._finished.append(batcher)

    def _check(self, error: KafkaError, key: tuple[str, int]) -> None:
        if (
            error.code() == KafkaError.GROUP_AUTHORIZATION_FAILED
        ):  # the client looks for a coordinator that it never needs
            return
        what = TopicPartition(*key) if key[0] else "records"
        raise MigrationRefused(f"cannot read {what} in Kafka: {self._source.reason(error)}")


def _headers(message: Any) -> tuple[tuple[str, bytes | None], ...]:
    try:
        return tuple(message.headers() or ())
    except (UnicodeDecodeError, SystemError):  # the client wraps the first in the second
        raise MigrationRefused(
            f"the record at offset {message.offset()} of {message.topic()}/{message.partition()} has a header whose"
            f" name is not UTF-8, and cannot be copied: leave its topic out with --exclude-topic {message.topic()}"
        ) from None
