"""One run of the migration: `prepare`, `copy`, and then `check` or `finish`.

A run can be killed at any point. The logs of the target then hold a prefix of what was read, and its ledger claims no
more than the last complete run has checked.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing

from msgspec.structs import replace

from logmq.broker.groups.entries import OffsetEntry, StoredOffset
from logmq.broker.migration.from_kafka.admin import SourceTopic
from logmq.broker.migration.from_kafka.batching import Periods, Piece
from logmq.broker.migration.from_kafka.errors import WrongCopy
from logmq.broker.migration.from_kafka.expiry import expiring_backlogs
from logmq.broker.migration.from_kafka.growths import mark_growths
from logmq.broker.migration.from_kafka.ledger import Entry, Ledger
from logmq.broker.migration.from_kafka.reading import Wanted, read
from logmq.broker.migration.from_kafka.survey import Survey, Surveyor, activity, open_transactions, unconfirmed_groups
from logmq.broker.migration.from_kafka.tails import Tail, changed_tails
from logmq.broker.migration.from_kafka.target import Target
from logmq.errors import MigrationRefused
from logmq.model import TopicMetadata, TopicPartition
from logmq.records.batches import Compression

QUIET_MS = 5_000
"""For how long the last run watches the source at least. By default, consumers commit at this interval."""
_IN_USE = (
    "Kafka is still in use. Stop its producers and consumers, and run the command again; or add --force, and lose what"
    " they do from now on"
)
_EXPIRING = (
    "LogMQ would delete unread records at its start. Let these groups catch up, raise retention.ms in Kafka, or leave"
    " the groups out with --exclude-group, and run the command again"
)

type Advance = Callable[[int, int], None]
"""Called with the numbers of offsets and of records that have just been copied."""


class KafkaMigration:
    """Copies what a survey has found. All calls raise MigrationRefused, and the errors of the target."""

    def __init__(self, surveyor: Surveyor, survey: Survey, target: Target, compression: Compression) -> None:
        self.survey = survey
        self.record_counts: Counter[str] = Counter()
        """The records that this run has copied, by topic."""
        self._surveyor = surveyor
        self._target = target
        self._compression = compression
        self._ledger = Ledger(f"kafka:{survey.cluster_id}")
        self._wanted: dict[TopicPartition, Wanted] = {}
        self._passing_notes: list[str] = []
        """Those that a later run finds again, if they still hold."""

    @property
    def notes(self) -> list[str]:
        """What the user should know about this run and all earlier ones."""
        return [*self._ledger.notes, *self._passing_notes]

    async def _keep_notes(self, notes: Sequence[str]) -> None:
        """Store notes in the ledger. Call it before the change that they describe, which removes their evidence."""
        if notes:
            self._ledger.notes = list(dict.fromkeys([*self._ledger.notes, *notes]))
            await self._target.save(self._ledger)

    # -- before the copy -----------------------------------------------------------------------------------------------

    async def prepare(self) -> int:
        """Give the target the topics, settings and log starts of Kafka. Returns the number of offsets to copy."""
        self._ledger = await self._target.open(self._ledger.source)
        held = await self._target.topics()
        await self._remove_unwanted(held)

        for name, reason in (await self._reasons_to_start_over(held)).items():
            await self._keep_notes([f"topic {name} was copied anew, because {reason}"])
            await self._target.drop(held.pop(name).name)

        # After the drops and before the new topics, so that a topic of the target never has another copy's entry.
        self._ledger.topics = {
            name: self._entry_of(topic) if name in held else self._new_entry(topic, topic.starts)
            for name, topic in self.survey.topics.items()
        }
        self._remember_groups(self.survey)
        await self._target.save(self._ledger)

        for name, topic in self.survey.topics.items():
            await self._target.shape(name, held.get(name), len(topic.bounds), self.survey.settings[name].overrides)
        continued = [topic for name, topic in self.survey.topics.items() if name in held]
        await self._keep_notes([note for topic in continued for note in self._deleted_records(topic)])
        await self._follow_starts(self.survey)

        for topic in self.survey.topics.values():
            await self._find_wanted(topic)
        return sum(one.end - one.start for one in self._wanted.values())

    async def _remove_unwanted(self, held: Mapping[str, TopicMetadata]) -> None:
        unwanted = [name for name in held if name not in self.survey.topics]
        existing = set(self.survey.other_topics)
        for name in unwanted:
            if name in existing and not self._surveyor.topics.excludes(name):
                raise MigrationRefused(
                    f"an earlier run has copied topic {name}, which is not chosen now: choose it again, or remove its"
                    f" copy with --exclude-topic {name}"
                )
        for name in unwanted:
            reason = "it is excluded now" if name in existing else "Kafka no longer lists it"
            await self._keep_notes([f"the copy of topic {name} was removed, because {reason}"])
            await self._target.drop(name)

    def _new_entry(self, topic: SourceTopic, ends: tuple[int, ...]) -> Entry:
        return Entry(topic.id, ends, self.survey.time_ms, self.survey.settings[topic.name].tombstone_retention_ms)

    def _entry_of(self, topic: SourceTopic) -> Entry:
        """The entry of a topic that the target has. If the topic's settings have changed, the stricter ones count."""
        entry = self._ledger.topics[topic.name]
        retentions = entry.tombstone_retention_ms, self.survey.settings[topic.name].tombstone_retention_ms
        return replace(entry, tombstone_retention_ms=min((one for one in retentions if one is not None), default=None))

    def _remember_groups(self, survey: Survey) -> None:
        self._ledger.groups = sorted({*self._ledger.groups, *(group.name for group in survey.groups)})

    async def _reasons_to_start_over(self, held: Mapping[str, TopicMetadata]) -> dict[str, str]:
        """Why the copies of some topics cannot be continued."""
        reasons = {}
        tails: dict[TopicPartition, Tail] = {}
        for name, topic in self.survey.topics.items():
            if name not in held:
                continue
            if reason := self._reason_to_start_over(topic, held[name]):
                reasons[name] = reason
            else:
                tails |= {one: tail for one in held[name].partitions() if (tail := await self._tail_of(one))}

        changed = await asyncio.to_thread(changed_tails, self._surveyor.source, tails) if tails else []
        return reasons | {one.topic: f"Kafka no longer has the last copied records of {one}" for one in changed}

    async def _tail_of(self, partition: TopicPartition) -> Tail | None:
        """The end of a partition's copy, from its last record on; None if Kafka has deleted all that was copied."""
        start = self.survey.topics[partition.topic].starts[partition.index]
        end = self._target.end(partition)
        if end <= start:
            return None

        entry = self._entry_of(self.survey.topics[partition.topic])
        is_compacted = entry.tombstone_retention_ms is not None
        record = await self._target.last_record(partition)
        if record is None or record.offset < start:
            return Tail(start, end, None, None, is_compacted)
        offset, epoch = entry.epochs.get(partition.index, (None, None))
        return Tail(record.offset, end, record, epoch if offset == record.offset else None, is_compacted)

    def _reason_to_start_over(self, topic: SourceTopic, held: TopicMetadata) -> str | None:
        entry = self._entry_of(topic)
        if entry.is_wrong:
            return "an earlier run has found a difference"
        if entry.id != topic.id or held.partition_count > len(topic.bounds):
            return "it was recreated in Kafka"
        if any(self._target.end(one) > topic.bounds[one.index].last_stable_offset for one in held.partitions()):
            return "it is shorter in Kafka than its copy was"
        if entry.may_lack_tombstones(topic.stable_ends, self._surveyor.clock.now_ms()):
            return "its delete.retention.ms has passed since its last run, so Kafka may have dropped tombstones"
        return None

    def _deleted_records(self, topic: SourceTopic) -> Iterator[str]:
        for partition, bounds in topic.partitions():
            end = self._target.end(partition)
            if 0 < end < bounds.log_start_offset:
                yield (
                    f"Kafka has deleted the offsets {end} to {bounds.log_start_offset - 1} of {partition} before they"
                    " were copied"
                )

    async def _follow_starts(self, survey: Survey) -> None:
        """Delete in the copy what Kafka had deleted at the time of this survey."""
        await self._target.start_at(
            {
                partition: survey.topics[name].bounds[partition.index].log_start_offset
                for name, topic in self.survey.topics.items()
                for partition, _ in topic.partitions()
            }
        )

    async def _find_wanted(self, topic: SourceTopic) -> None:
        periods = Periods.of(self.survey.settings[topic.name].effective, self.survey.time_ms)
        for partition, bounds in topic.partitions():
            start = self._target.end(partition)
            if start < bounds.last_stable_offset:
                last_copied = await self._target.last_record(partition)
                self._wanted[partition] = Wanted(start, bounds.last_stable_offset, last_copied, periods)

    # -- the copy ------------------------------------------------------------------------------------------------------

    async def copy(self, advance: Advance) -> None:
        """Copy the records up to the ends that the survey has found."""
        try:
            async with aclosing(self._read(self._wanted, self._compression)) as rounds:
                async for pieces in rounds:
                    await self._target.append(pieces)
                    for piece in pieces:
                        topic, index = piece.partition
                        self.record_counts[topic] += piece.record_count
                        if piece.last_epoch is not None:
                            self._ledger.topics[topic].epochs[index] = piece.last_epoch
                        advance(piece.next_offset - piece.first_offset, piece.record_count)
        except WrongCopy as error:
            self._condemn(error.topic)
            await self._target.save(self._ledger)
            raise
        await self._mark_growths()

    async def _mark_growths(self) -> None:
        """Update the boundaries of the topics that have changed since the last complete run."""
        held = await self._target.topics()
        notes = [
            await mark_growths(self._target, held[name])
            for name, topic in self.survey.topics.items()
            if topic.stable_ends != self._ledger.topics[name].ends
        ]
        await self._keep_notes([note for note in notes if note is not None])

    async def _read(
        self, wanted: Mapping[TopicPartition, Wanted], compression: Compression
    ) -> AsyncGenerator[list[Piece]]:
        """The rounds of `read`. A thread reads the next round while the caller deals with one."""
        rounds = read(self._surveyor.source, wanted, compression)
        with ThreadPoolExecutor(1, "logmq-kafka") as thread:
            try:
                reading = thread.submit(next, rounds, None)
                while (pieces := await asyncio.wrap_future(reading)) is not None:
                    reading = thread.submit(next, rounds, None)
                    yield pieces
            finally:
                thread.submit(rounds.close)

    def _condemn(self, name: str) -> None:
        self._ledger.topics[name] = replace(self._ledger.topics[name], is_wrong=True)

    # -- after the copy ------------------------------------------------------------------------------------------------

    async def check(self) -> None:
        """End a run that is not the last: see what Kafka has changed meanwhile, and store what is certain now."""
        _, doubts = await self._compare(is_last=False)
        expiring = await expiring_backlogs(self.survey, self._target)
        self._passing_notes += [*doubts, *open_transactions(self.survey), *expiring]

    async def finish(self, *, force: bool, stopped_groups: Collection[str] = (), quiet_ms: int = QUIET_MS) -> None:
        """End the last run: store the committed offsets, and release the store.

        A group whose members cannot be listed counts as running, unless it is among `stopped_groups`.
        Raises: MigrationRefused: the source is in use, or the copy may be incomplete, and there is no `force`.
        """
        if not force:
            elapsed_ms = self._surveyor.clock.now_ms() - self.survey.time_ms
            await asyncio.sleep(min(quiet_ms, quiet_ms - elapsed_ms) / 1000)
        later, doubts = await self._compare(is_last=True)

        objections = [*doubts, *open_transactions(later), *activity(self.survey, later)]
        objections += unconfirmed_groups(later, stopped_groups)
        if objections and not force:
            raise _refusal(_IN_USE, objections)
        expiring = await expiring_backlogs(self.survey, self._target)
        if expiring and not force:
            raise _refusal(_EXPIRING, expiring)
        self._passing_notes += [f"finished by force, although {objection}" for objection in [*objections, *expiring]]

        await self._target.store_commits(self._commits())
        await self._target.release()

    async def _compare(self, *, is_last: bool) -> tuple[Survey, list[str]]:
        """Survey Kafka again and update the ledger. Returns that survey, and the doubts about single topics."""
        copied_ms = self._surveyor.clock.now_ms()
        later = await asyncio.to_thread(self._surveyor.survey, self._ledger.groups, is_last=is_last)
        self._remember_groups(later)
        for name, topic in self.survey.topics.items():
            if not _continues(topic, later.topics.get(name)):
                self._condemn(name)
                await self._target.save(self._ledger)
                raise WrongCopy(name, "a topic was deleted, recreated or truncated in Kafka during this run")
        await self._keep_notes(list(self._deleted_during_run(later)))
        await self._follow_starts(later)

        doubts = []
        for name, topic in self.survey.topics.items():
            is_late = self._ledger.topics[name].may_lack_tombstones(topic.stable_ends, copied_ms)
            if is_late and await self._has_lost_records(later.topics[name]):
                self._condemn(name)
                doubts.append(
                    f"the copy of topic {name} may lack tombstones, since it took longer than the topic's"
                    " delete.retention.ms, and Kafka has compacted the topic meanwhile; the next run copies it anew"
                )
            else:
                epochs = self._ledger.topics[name].epochs
                self._ledger.topics[name] = replace(self._new_entry(topic, topic.stable_ends), epochs=epochs)
        await self._target.save(self._ledger)
        return later, doubts

    def _deleted_during_run(self, later: Survey) -> Iterator[str]:
        for partition, wanted in self._wanted.items():
            end = min(wanted.end, later.topics[partition.topic].starts[partition.index])
            if wanted.start < end:
                yield f"Kafka has deleted the offsets {wanted.start} to {end - 1} of {partition} while they were copied"

    async def _has_lost_records(self, topic: SourceTopic) -> bool:
        """Whether Kafka no longer has all records that were copied. If it has, no tombstone for them can be missing."""
        wanted = {}
        copied_count = 0
        for partition, _ in self.survey.topics[topic.name].partitions():
            start = topic.bounds[partition.index].log_start_offset
            if start < self._target.end(partition):
                wanted[partition] = Wanted(start, self._target.end(partition))
                copied_count += await self._target.record_count(partition)

        async with aclosing(self._read(wanted, Compression.NONE)) as rounds:
            return copied_count != sum([piece.record_count async for pieces in rounds for piece in pieces])

    def _commits(self) -> list[OffsetEntry]:
        """The rows of the groups. They have no leader epochs, since those of Kafka mean nothing in the target."""
        now_ms = self._surveyor.clock.now_ms()
        entries = []
        for group in self.survey.groups:
            for partition, (offset, metadata, _) in group.commits.items():
                end = self._target.end(partition)
                if offset > end:
                    self._passing_notes.append(
                        f"group {group.name} has committed offset {offset} of {partition}, which ends at {end}: the"
                        " group goes on at that end"
                    )
                entries.append(OffsetEntry(group.name, partition, StoredOffset(min(offset, end), now_ms, metadata)))
        return entries


def _refusal(reason: str, objections: Sequence[str]) -> MigrationRefused:
    refusal = MigrationRefused(f"the copy is not finished, because {reason}")
    for objection in objections:
        refusal.add_note(f"  {objection}")
    return refusal


def _continues(topic: SourceTopic, later: SourceTopic | None) -> bool:
    """Whether `later` is the same topic, and has all partitions and offsets that it had."""
    if later is None or later.id != topic.id or len(later.bounds) < len(topic.bounds):
        return False
    return all(end <= later_end for end, later_end in zip(topic.stable_ends, later.stable_ends, strict=False))
