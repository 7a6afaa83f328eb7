"""Judges a condition by the records that readers see, which are durable. The result is the guard of its append.

The engine then makes sure that no later write concerns the condition (storage/guards.py).
"""

from collections.abc import Mapping

from logmq.broker.consuming.history import KeyHistory
from logmq.broker.consuming.key_index import KeyIndexes
from logmq.broker.consuming.newest import KeyLookup
from logmq.broker.consuming.reading import find_records
from logmq.broker.generations import Place
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import Conflict, LogMQError, OffsetOutOfRange, Undecided
from logmq.limits import HTTP_READ_COUNT_MAX, READ_SIZE
from logmq.model import TopicMetadata, TopicPartition, TopicSettings
from logmq.records.job_headers import DEDUP_ID
from logmq.records.records import BatchRecord
from logmq.storage.engine import Guard
from logmq.wire.conditions import Condition, EndsAt, HasValue, KeyCondition, LastIs


class Judge:
    """Judges conditions in one partition, which this broker leads."""

    def __init__(
        self,
        logs: TopicLogs,
        indexes: KeyIndexes,
        topic: TopicMetadata,
        partition: TopicPartition,
        times: Mapping[tuple[int, int], tuple[int, TopicSettings]],
    ) -> None:
        """`times` has the timestamps of some records by log id and offset, each with the settings at that time."""
        self._logs = logs
        self._times = times
        self._indexes = indexes
        self._topic = topic
        self._partition = partition
        self._log_id = topic.log_ids[partition.index]

    def of_end(self, condition: EndsAt) -> Guard:
        """The guard for the end of the partition. Markers and aborted records do not count as messages."""
        bounds = self._logs.led.bounds(self._partition)
        end = bounds.high_watermark
        refusal: LogMQError | None = None
        if bounds.last_stable_offset < end:
            refusal = Undecided(self._partition)
        elif not bounds.visible_end <= condition.offset <= end:
            reason = f"{self._partition} ends at offset {end}, not {condition.offset}"
            refusal = Conflict(reason, self._partition.index, end)
        return Guard(self._log_id, None, end, refusal)

    async def of_key(self, condition: KeyCondition, lookup: KeyLookup) -> Guard:
        """The guard for a key. Raises: Damaged, UnreadableBatch, NotLeader, Unavailable."""
        if (guard := self._without_reading(condition, lookup)) is not None:
            return guard
        await lookup.catch_up(self._partition)  # first, since what arrives during a long wait would overtake the guard
        if (guard := self._without_reading(condition, lookup)) is not None:
            return guard

        bounds = self._logs.led.bounds(self._partition)
        refusal: LogMQError | None = None
        if bounds.last_stable_offset < bounds.high_watermark and await lookup.may_be_hidden(self._partition, bounds):
            refusal = Undecided(self._partition)
        else:
            newest = await lookup.last_in(self._partition)
            if not holds(condition, newest):
                refusal = conflict_with(self._partition, newest)
        return Guard(self._log_id, condition.key, bounds.high_watermark, refusal)

    def _without_reading(self, condition: KeyCondition, lookup: KeyLookup) -> Guard | None:
        """The usual case: the key's newest record is the expected one, which was stored here a short time ago."""
        if not isinstance(condition, LastIs):
            return None
        timestamp_ms, settings = self._times.get((self._log_id, condition.offset), (None, None))
        if settings is not self._topic.settings or settings.is_compacted:
            return None  # compaction may have removed it, and a later tombstone that the index never saw
        if condition.timestamp_ms not in {None, timestamp_ms}:
            return None

        bounds = self._logs.led.bounds(self._partition)
        end = bounds.high_watermark  # an open transaction keeps the index short of it
        if (
            condition.offset < bounds.log_start_offset
            or lookup.indexed_offset(self._partition, end) != condition.offset
        ):
            return None
        return Guard(self._log_id, condition.key, end, None)

    async def earlier_attempt(self, condition: Condition, first: BatchRecord) -> int | None:
        """The offset at which a refused append was stored before, as told by the dedup id of its `first` record."""
        dedup_id = _dedup_id_of(first)
        if dedup_id is None:
            return None
        if isinstance(condition, EndsAt):
            try:
                page = await find_records(self._logs, self._partition, condition.offset, 1, 1)
            except OffsetOutOfRange:
                return None
            return next((one.offset for one in page.records if _dedup_id_of(one) == dedup_id), None)

        # After a certain record, only the next one can be it. Otherwise it can be anywhere.
        index = self._partition.index
        is_next = isinstance(condition, LastIs)
        start: Place | None = Place(index, condition.offset + 1 if isinstance(condition, LastIs) else 0)
        history = KeyHistory(self._logs, self._indexes, self._topic, condition.key)
        while start is not None:
            records, following = await history.page(start, index, 1 if is_next else HTTP_READ_COUNT_MAX, READ_SIZE)
            for record in records.get(index, ()):
                if _dedup_id_of(record) == dedup_id:
                    return record.offset
            start = None if is_next else following
        return None


def conflict_with(partition: TopicPartition, newest: BatchRecord | None) -> Conflict:
    """The error for a key whose newest record is not the expected one."""
    if newest is None:
        return Conflict(f"the key has no message in topic {partition.topic}", partition.index, None)
    what = "a tombstone " if newest.value is None else ""
    reason = f"the key's newest message is {what}at offset {newest.offset} of {partition}"
    return Conflict(reason, partition.index, newest.offset)


def holds(condition: KeyCondition, newest: BatchRecord | None) -> bool:
    """Whether a condition holds for a key's newest record, apart from the partition that it names."""
    if isinstance(condition, HasValue):
        has_value = newest is not None and newest.value is not None
        return has_value == condition.expected
    if newest is None or newest.offset != condition.offset:
        return False
    return condition.timestamp_ms in {None, newest.timestamp_ms}


def _dedup_id_of(record: BatchRecord) -> bytes | None:
    return dict(record.headers).get(DEDUP_ID)
