"""Reads the unfinished jobs of one partition backwards for a search."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from heapq import nlargest

from logmq.broker.queues.letters.dead_letters import reason_in
from logmq.broker.queues.lookup.states import report_of
from logmq.broker.queues.state.values import Range
from logmq.broker.queues.state.zones import Zone, zones_within
from logmq.broker.queues.tools.admin import delayed_and_waiting, lists_of
from logmq.broker.queues.tools.arguments import arguments_of, shown, unshortened_arguments
from logmq.broker.queues.tools.prefilter import Prefilter
from logmq.broker.queues.tools.search_logs import Place, SearchedLog
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord
from logmq.wire.failure_causes import summary_of
from logmq.wire.http.tasks import FoundJob
from logmq.wire.job_records import identity_of
from logmq.wire.jobs import JobId, JobReport, JobState

_SPARSE_DISTANCE = 200
"""Jobs that are further apart are read sooner than the messages between them are scanned."""
_LETTERS_AT_ONCE = 50
_PLAIN_OFFSETS_PER_JOB = 50
"""The offsets of a plain topic count bytes."""


class Unfinished(SearchedLog):
    """The ready, delayed, running and failed jobs of one partition, including those that the queue has not read."""

    _enqueued_start = 0
    """The jobs before this offset were enqueued before the search's `since_ms`, so only the failed ones can match."""

    async def open(self, place: Place | None) -> None:
        """Find the range of the partition to search, backwards from `place` or from its end."""
        partition = TopicPartition(self.served.queue.state.topic, self.number)
        await self._logs.refresh_bounds([partition])
        bounds = self._logs.records.bounds(partition)
        self._end = bounds.high_watermark if place is None else min(place[-1], bounds.high_watermark)
        if self._wanted.since_ms:
            start = await self._logs.records.find_timestamp(partition, self._wanted.since_ms)
            self._enqueued_start = start if start > bounds.log_start_offset else 0  # jobs may outlive their messages
        self._start = 0 if self._wanted.has_state("failed") else self._enqueued_start

    async def _search(self, count: int) -> None:
        """Search the next block, which has either only unread messages or only jobs that the queue has read."""
        topic = self.served.queue.topic()
        # The offsets of the next jobs that the queue has read, and the next range of messages that it has not read.
        newest_first = self._known_offsets(count)
        unread = self._last_unread(topic, count)

        errors: dict[int, str] = {}
        # The newer of the two is searched first.
        if unread is not None and (not newest_first or newest_first[0] < unread.end):
            block_start = unread.start
            offsets = await self._prefiltered(range(unread.start, unread.end))
            messages = self._unread_messages(topic, offsets)
        else:
            # The block must not reach past the unread messages, or those would be skipped.
            if unread is not None:
                newest_first = [offset for offset in newest_first if offset >= unread.end]
            block_start = newest_first[-1] if newest_first else self._start
            in_states = self._in_wanted_states(newest_first[::-1])  # in ascending order
            candidates = await self._prefiltered(in_states)
            to_read = [offset for offset in candidates if self._may_match(offset)]
            if self._wanted.words:
                errors = await self._errors_of_buried(to_read)
            messages = self._messages_of([JobId(self.number, offset) for offset in to_read])

        found: list[tuple[Place, FoundJob]] = []
        times_ms = []
        async for id, message in messages:
            if message is not None:
                times_ms.append(message.timestamp_ms)
            job = self._match(id, message, errors.get(id.offset))
            if job is not None:
                # A later page that is to begin with this job searches backwards from the offset after the job.
                found.append(((id.offset + 1,), job))

        self.found.extend(reversed(found))
        self._end = block_start
        self._oldest_examined_ms = min([self._oldest_examined_ms, *times_ms])

    async def _unread_messages(
        self, topic: TopicMetadata, offsets: Sequence[int]
    ) -> AsyncIterator[tuple[JobId, BatchRecord | None]]:
        """The messages at these ascending offsets, each with the id of its job."""
        async for message in self._read(topic, self.number, offsets):
            yield JobId(self.number, message.offset), message

    def _known_offsets(self, count: int) -> list[int]:
        """The offsets of the next jobs that the queue has read, in descending order."""
        jobs = self.served.queue.state.partitions[self.number]
        states = self._wanted.job_states()
        offsets = self._listed_offsets(states - {JobState.FAILED}, count)
        # No list has the running jobs, or the failed jobs that have no dead letter yet.
        if JobState.RUNNING in states:
            offsets += jobs.running
        offsets = [offset for offset in offsets if offset >= self._enqueued_start]

        if JobState.FAILED in states:
            offsets += self._listed_offsets({JobState.FAILED}, count)
            offsets += jobs.failed
        return nlargest(count, [offset for offset in offsets if offset < self._end])

    def _listed_offsets(self, states: set[JobState], count: int) -> list[int]:
        """The offsets of the next `count` jobs in each of the queue's lists for these states."""
        lists = lists_of(self.served, self.number, states)
        return [offset for one in lists for offset in one.offsets_before(self._end, count)]

    def _in_wanted_states(self, offsets: list[int]) -> list[int]:
        """These ascending offsets, without the waiting jobs if only delayed ones are wanted, and the other way round.

        A queue has both in the same lists, and either may be far more numerous than the other.
        """
        wants_delayed = self._wanted.has_state("delayed")
        if wants_delayed == self._wanted.has_state("waiting"):
            return offsets
        delayed, waiting = delayed_and_waiting(self.served, self.number, offsets)
        unwanted = waiting if wants_delayed else delayed
        return [offset for offset in offsets if offset not in unwanted]

    async def _prefiltered(self, offsets: Sequence[int]) -> Sequence[int]:
        """The given ascending offsets that may match, and the first, whose time shows the search's progress."""
        prefilter = self._prefilter
        if prefilter is None or not offsets:
            return offsets
        are_sparse = offsets[-1] - offsets[0] > len(offsets) * _SPARSE_DISTANCE
        if are_sparse:
            return offsets

        kept = await prefilter.candidates(self.number, offsets) | {offsets[0]}
        if not prefilter.needle.is_argument:
            kept |= await self._candidates_by_error(prefilter, list(offsets))
        return sorted(kept)

    async def _candidates_by_error(self, prefilter: Prefilter, offsets: list[int]) -> set[int]:
        """The given jobs whose last errors or dead letters may have the needle."""
        state = self.served.queue.state
        jobs = state.partitions[self.number]
        kept = jobs.failed.keys() & offsets  # the failed jobs without a letter are not examined
        if state.errors:
            for offset in offsets:
                error = state.errors.get(JobId(self.number, offset))
                if error and prefilter.needle.is_in(error.encode()):
                    kept.add(offset)

        for destination, buried in list(jobs.buried.items()):
            # The value of a buried job is the offset of its letter.
            by_letter = {letter: offset for offset, letter, _ in buried.get_many(offsets).entries()}
            topic = await self.served.dead_letters.lookup.topic_of(destination)
            if topic is None or destination.is_lost:  # the letters cannot be examined
                kept.update(by_letter.values())
            else:
                letters = await prefilter.candidates(destination.partition, list(by_letter), topic)
                kept.update([by_letter[letter] for letter in letters])
        return kept

    def _may_match(self, offset: int) -> bool:
        """Whether a job passes the filters that need no message."""
        failed_ms = self._failed_ms(offset)
        return self._has_wanted_failure(offset) and (failed_ms is None or self._wanted.has_time(failed_ms))

    def _failed_ms(self, offset: int) -> int | None:
        """When a job has failed for good. None if the job has not ended, or the search has no use for that time."""
        jobs = self.served.queue.state.partitions[self.number]
        failure = jobs.dead_kinds.of(offset) if self._needs_failures else None
        # The time is 0 if the job has no record, and its dead letter cannot be read.
        return None if failure is None else failure.time_ms or None

    def _has_wanted_failure(self, offset: int) -> bool:
        """Whether a job passes the search's filters on retries and on the cause, release and time of its failure."""
        jobs = self.served.queue.state.partitions[self.number]
        if self._wanted.retrying is not None and self._wanted.retrying != jobs.is_retrying(offset):
            return False
        if not self._needs_failures:
            return True
        # The filters on failures do not apply to a job that is not failed. It passes if other states are wanted too.
        if not self._wanted.retrying and jobs.state_of(offset) is not JobState.FAILED:
            return self._wanted.job_states() != {JobState.FAILED}
        failure = self.served.results.summaries.failed.get(JobId(self.number, offset))
        if failure is None:  # the job has failed since the search began
            return False
        kind, time_ms = failure
        return self._wanted.has_failure((kind.cause.id, kind.chain.id), kind.release, time_ms)

    async def _errors_of_buried(self, offsets: list[int]) -> dict[int, str]:
        """The errors in the dead letters of these jobs, by offset. Jobs without a dead letter are left out."""
        errors: dict[int, str] = {}
        offsets = sorted(offsets)
        for start in range(0, len(offsets), _LETTERS_AT_ONCE):
            some = offsets[start : start + _LETTERS_AT_ONCE]
            letters = await self.served.dead_letters.lookup.letters_of_buried(self.number, some)
            errors |= {offset: reason_in(letter) for offset, letter in letters.items()}
            if letters:
                await asyncio.sleep(0)
        return errors

    def _last_unread(self, topic: TopicMetadata, count: int) -> Range | None:
        """The newest range of about `count` messages that the queue has not read, and the search has not examined.

        Returns None if there is none, or if the search wants no ready or delayed jobs that have yet to be attempted.
        A search for delayed jobs skips the messages that are known to have no due time.
        """
        if self._wanted.retrying or self._wanted.job_states().isdisjoint({JobState.READY, JobState.DELAYED}):
            return None
        jobs = self.served.queue.state.partitions[self.number]
        bounds = self._logs.records.bounds(TopicPartition(topic.name, self.number))
        length = count * _PLAIN_OFFSETS_PER_JOB if topic.format is Format.PLAIN else count
        needs_due_time = not self._wanted.has_state("ready") and not self._wanted.has_state("waiting")
        for unread in reversed([*jobs.gaps, Range(jobs.cursor, bounds.last_stable_offset)]):
            end = min(unread.end, self._end)
            if needs_due_time and unread.start < end:
                end = _end_of_delays(jobs.zones, Range(unread.start, end))
            start = max(unread.start, self._enqueued_start, bounds.log_start_offset, end - length)
            if start < end:
                return Range(start, end)
        return None

    def _match(self, id: JobId, message: BatchRecord | None, letter_error: str | None) -> FoundJob | None:
        """The description of a job if it matches the search, or None. The cheap filters come first.

        `letter_error` is the error in the job's dead letter, if that has been read.
        """
        wanted = self._wanted
        # A message without a time has a negative one.
        time_ms = None if message is None or message.timestamp_ms < 0 else message.timestamp_ms
        is_brief = wanted.skips_records and not wanted.words  # a bulk retry or cancellation shows no details
        needs_identity = not is_brief or wanted.task is not None
        task, uuid = identity_of(message) if needs_identity else (None, None)
        if wanted.task not in {None, task}:
            return None
        # The range of time concerns the end of a job, or else the time at which the job was enqueued.
        if not wanted.has_time(self._failed_ms(id.offset) or time_ms or 0):
            return None
        announced = self.served.secret_parameters
        if not wanted.has_tree(message):
            return None
        if not (wanted.has_message(message, announced) and wanted.has_key(self.served.queue, id, message)):
            return None
        if not self._has_wanted_failure(id.offset):  # it may have failed while its message was read
            return None

        ready = self.served.queue.state.partitions[self.number].ready.get(id.offset) if is_brief else None
        if ready:  # the full report would take longer
            _, _, attempts = ready
            job = JobReport(id, JobState.READY, attempts, None)
        else:
            job = report_of(self.served, id, message)
        state = job.word  # the state as users see it
        if job.state is None or not wanted.has_state(state):  # with None, the job has finished meanwhile
            return None
        arguments = None if is_brief or message is None else arguments_of(message, announced)
        if wanted.words:
            texts = [*(arguments or ()), *unshortened_arguments(message), summary_of(letter_error or job.error)]
            if not wanted.has_words(id, uuid, task, texts):
                return None

        queue, topic = self._names
        return FoundJob(
            id=str(id),
            uuid=uuid,
            task=task,
            queue=queue,
            topic=topic,
            state=state,
            time_ms=time_ms,
            arguments=None if arguments is None else shown(arguments),
            attempts=job.attempts,
            worker=job.worker or None,
            error=job.error or None,
            due_ms=job.time_ms if job.state is JobState.DELAYED else None,
            waits_for=job.waits_for or None,
        )


def _end_of_delays(zones: list[Zone], unread: Range) -> int:
    """The offset from which the rest of an unread range is known to have no due time. Only its zones tell that."""
    end = unread.end
    for zone in reversed(zones_within(zones, [unread])):
        if zone.end < end or zone.has_delays:  # unsearched messages follow the zone, or it may have due times
            break
        end = zone.start
    return end
