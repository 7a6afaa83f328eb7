"""The uuids of those jobs of a queue that cannot be found by a record in the results topic.

They are in their messages or dead letters. The queue decodes messages for that only when somebody asks, or when it has
a lasting backlog that would take long to decode then.
"""

from collections.abc import Callable, Collection
from contextlib import suppress

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.dead_letters import DeadLetters
from logmq.broker.queues.records.buried_uuids import BuriedUuids
from logmq.broker.queues.records.job_index import IndexedLog, JobIndex
from logmq.broker.queues.records.results import Results
from logmq.broker.queues.state.values import JobKeys
from logmq.errors import Damaged, LogMQError, NotLeader
from logmq.limits import JOB_INDEX_BLOCK_COUNT
from logmq.model import TopicPartition
from logmq.records.records import BatchRecord
from logmq.wire.job_records import identity_of
from logmq.wire.jobs import JobId

_LAG_MAX = 4 * JOB_INDEX_BLOCK_COUNT
"""So many messages are decoded in some tens of milliseconds."""
_BACKLOG_AGE_S = 20.0
"""A backlog that is worked off sooner is not worth indexing."""


def _keys_of(message: BatchRecord) -> JobKeys:
    """The keys by which a job's message is indexed: only its uuid, since its offset gives its id."""
    return identity_of(message).uuid, None


class Uuids:
    """The uuids of one queue. Not thread-safe."""

    def __init__(self, queue: Queue, results: Results, dead_letters: DeadLetters) -> None:
        self.buried = BuriedUuids(queue, dead_letters.lookup)
        self._queue = queue
        self._results = results
        self._indexes: dict[int, JobIndex] = {}
        """By partition of the queue's topic. Each is made when it is first needed."""
        self._indexing = queue.background_work("indexing jobs", self._catch_up)
        self._behind: list[tuple[JobIndex, int]] = []
        """The indexes that the background work completes, each with the offset at which to start."""
        self._backlog_since_s: float | None = None
        """Since when an index of the queue's topic has been far behind; None if none is."""

    async def find_unrecorded(
        self, uuids: Collection[str], damage: list[Damaged], is_wanted: Callable[[str, JobId], bool] | None = None
    ) -> dict[str, tuple[JobId, str | None]]:
        """The ids and tasks of those of these jobs that have no record in the results topic yet, and of some that do.

        An outbox may have sent a job twice. The first copy is the one that runs. `is_wanted` leaves out copies.
        For `damage`, see `JobIndex.messages_of_uuids`. Raises: Unavailable.
        """
        found: dict[str, tuple[JobId, str | None]] = {}
        for partition, start in self._starts().items():
            index = self._index_of(partition)
            async for message in index.messages_of_uuids(uuids, damage, start):
                task, uuid = identity_of(message)
                id = JobId(partition, message.offset)
                if uuid is not None and uuid in uuids and (is_wanted is None or is_wanted(uuid, id)):
                    found.setdefault(uuid, (id, task))
            if index.is_replaced:
                # The queue has got another version during the reads, so the offsets that were found may be wrong.
                return await self.find_unrecorded(uuids, damage, is_wanted)
        return found

    def _starts(self) -> dict[int, int]:
        """For each partition, the offset of the first job that has no record in the results topic yet."""
        starts = dict.fromkeys(range(self._queue.topic().partition_count), 0)
        return starts | self._queue.state.unrecorded_starts()

    def _index_of(self, partition: int) -> JobIndex:
        """The index of one partition of the queue's topic.

        After a seek or a loss of data, the queue has another version and its offsets may stand for other jobs. A new
        index then replaces the old index.
        """
        topic = self._queue.topic()
        version = self._queue.state.version
        index = self._indexes.get(partition)
        if index is None or (index.log.topic.format, index.log.generation) != (topic.format, version):
            if index is not None:
                index.is_replaced = True
            log = IndexedLog(topic, partition, number=partition, generation=version, keys_of=_keys_of)
            index = self._indexes[partition] = JobIndex(self._queue, log)
        return index

    # -- in the background -------------------------------------------------------------------------------------------

    def tidy(self) -> None:
        """Index what would otherwise delay the next lookup. To be called every second or so. Raises: UnknownTopic."""
        self.buried.tidy()
        if self._indexing.is_running:
            return
        behind = self._lasting_backlog() if self._queue.settings.keeps_records else []
        with suppress(NotLeader):  # this broker has not learned yet where the results topic ends
            of_results = self._results.index()
            if of_results is not None and of_results.lag() > _LAG_MAX:
                # The results topic is indexed first, from its beginning.
                behind.insert(0, (of_results, 0))
        if behind:
            self._behind = behind
            self._indexing.start()

    def _lasting_backlog(self) -> list[tuple[JobIndex, int]]:
        """The indexes of the topic that are far behind, each with the offset from which it is needed.

        The list is empty until some index has been behind for `_BACKLOG_AGE_S`. Each call notes since when that is so.
        """
        starts = self._starts().items()
        long_logs = [
            (self._index_of(partition), start) for partition, start in starts if self._is_long(partition, start)
        ]
        behind = [(index, start) for index, start in long_logs if index.lag(start) > _LAG_MAX]
        now_s = self._queue.context.clock.monotonic()
        if not behind:
            self._backlog_since_s = None
        elif self._backlog_since_s is None:
            self._backlog_since_s = now_s
        elif now_s >= self._backlog_since_s + _BACKLOG_AGE_S:
            return behind
        return []

    def _is_long(self, index: int, start: int) -> bool:
        """Whether a partition has enough messages from `start` on to be worth an index."""
        partition = TopicPartition(self._queue.state.topic, index)
        return self._queue.context.logs.records.bounds(partition).last_stable_offset - start > _LAG_MAX

    async def _catch_up(self) -> None:
        """Complete the indexes that `tidy` has found to be behind."""
        with suppress(LogMQError):  # the next round tries again
            for index, start in self._behind:
                await index.catch_up(start)
