"""Reads ranges of offsets from Kafka, without the records of aborted transactions, and returns them as batches."""

from collections.abc import Generator, Mapping
from typing import Any, NamedTuple

import confluent_kafka as kafka

from logmq.broker.migration.from_kafka.batching import Batcher, Periods, Piece
from logmq.broker.migration.from_kafka.errors import WrongCopy
from logmq.broker.migration.from_kafka.fetching import Fetcher, fetching, is_end, record_of
from logmq.broker.migration.from_kafka.source import Source
from logmq.limits import MIB
from logmq.model import TopicPartition
from logmq.records.batches import Compression
from logmq.records.records import BatchRecord
from logmq.runtime.clock import SYSTEM_CLOCK

_ROUND_SIZE = 8 * MIB
_ROUND_S = 0.5
"""A round of reading ends after so many bytes of records, or after this time."""


class Wanted(NamedTuple):
    """The offsets `[start, end)` of a partition."""

    start: int
    end: int
    last_copied: BatchRecord | None = None
    """The last record before `start`. It is read again, to see that Kafka's log is still the one that was copied."""
    periods: Periods | None = None


def read(source: Source, wanted: Mapping[TopicPartition, Wanted], compression: Compression) -> Generator[list[Piece]]:
    """Rounds of pieces, until all ranges are covered. A round may be empty.

    Raises: WrongCopy, SourceUnreachable, MigrationRefused.
    """
    if not wanted:
        return
    starts = {partition: one.last_copied.offset if one.last_copied else one.start for partition, one in wanted.items()}
    with fetching(source, starts) as fetcher:
        reader = _Reader(fetcher, wanted, compression)
        while not reader.is_done:
            yield reader.next_round()


class _Reader:
    def __init__(self, fetcher: Fetcher, wanted: Mapping[TopicPartition, Wanted], compression: Compression) -> None:
        self._fetcher = fetcher
        self._unfinished: dict[Any, tuple[Wanted, Batcher]] = {
            partition: (one, Batcher(partition, one.start, compression, one.periods, one.last_copied))
            for partition, one in wanted.items()
        }
        """By the topic and the index of the partition."""
        self._finished: list[Batcher] = []
        """Those that have reached their end in this round."""

    @property
    def is_done(self) -> bool:
        return not self._unfinished

    def next_round(self) -> list[Piece]:
        size = 0
        deadline_s = SYSTEM_CLOCK.monotonic() + _ROUND_S
        while self._unfinished and size < _ROUND_SIZE and SYSTEM_CLOCK.monotonic() < deadline_s:
            size += sum(map(self._add, self._fetcher.next_messages()))

        self._fetcher.keep_only(self._unfinished)
        finished, self._finished = self._finished, []
        batchers = [*finished, *(batcher for _, batcher in self._unfinished.values())]
        return [piece for batcher in batchers for piece in batcher.take()]

    def _add(self, message: Any) -> int:
        """Handle a record or the end of a partition, and return the size of what was added."""
        key = message.topic(), message.partition()
        if key not in self._unfinished:
            return 0

        wanted, batcher = self._unfinished[key]
        offset = message.offset()
        if offset >= wanted.end:
            self._finish(key)
        if offset >= wanted.end or is_end(message):
            return 0

        record = record_of(message)
        size = 0
        if offset >= batcher.next_offset:
            has_append_time = message.timestamp()[0] == kafka.TIMESTAMP_LOG_APPEND_TIME
            size = batcher.add(record, has_append_time=has_append_time, epoch=message.leader_epoch())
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
