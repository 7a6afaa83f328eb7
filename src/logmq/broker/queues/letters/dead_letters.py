"""Moves failed jobs to the dead-letter topic exactly once, and reads them back.

The topic may be led by another broker, or be missing or full, so a move has three steps:

    1. store `Moving`    which jobs go where, under which producer id and epoch
    2. append them       as one batch of that idempotent producer
    3. store `Buried`    their offsets in the dead-letter topic

After a crash, whoever loads the queue repeats step 2, and the topic recognizes the batch if it has it already. Until
step 3 the jobs are listed as failed, are never handed out, and keep retention from deleting their messages.

A job is *sent back*, or revived, if it is retried after its letter was stored. The *automatic* topic is the one that
the broker creates for a queue whose settings ask for that.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from itertools import islice

from msgspec.structs import replace

from logmq.broker.consuming.records import size_of
from logmq.broker.producer_ids import OutboxProducer
from logmq.broker.queue_topics import automatic_letter_topic, dead_letter_topic
from logmq.broker.queues.core.holds import age_max_ms
from logmq.broker.queues.core.key_order import Keys
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.intake.damage import Damage
from logmq.broker.queues.letters.forgetting import begin_noting_losses
from logmq.broker.queues.letters.letter_lookup import HEADER_PREFIX, LetterLookup, header, job_headers
from logmq.broker.queues.letters.letter_topics import is_name_taken, settings_for
from logmq.broker.queues.letters.ownership import store_ownership
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.state.changes import Buried, Failed, MessagesRead, Moving
from logmq.broker.queues.state.job_list import NEVER, Columns
from logmq.broker.queues.state.values import Destination, Failure, Move
from logmq.broker.topics import may_have_had_id
from logmq.config.groups import AUTOMATIC, DEAD_LETTER_TOPIC
from logmq.errors import (
    Damaged,
    InvalidSetting,
    KeyMissing,
    LogMQError,
    MessageTooLarge,
    ProducerError,
    TopicExists,
    UnknownTopic,
    ValuesOnly,
)
from logmq.limits import DEAD_LETTER_RETRY_S, DEAD_LETTERS_AT_ONCE, READ_SIZE
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord, batch_of, encode_fields
from logmq.storage.calls import all_stored
from logmq.storage.engine import Append, ProducerBatch
from logmq.storage.waiters import set_outcome
from logmq.wire.jobs import JobId

REASON_HEADER = HEADER_PREFIX + "message"
_TIME_HEADER = HEADER_PREFIX + "timestamp"
"""Only a dead letter that is a copy of its message has it."""

_PROBLEM = "dead letters"
"""The key in the queue's `problems` while moves fail."""
_QUOTA_PAUSE_S = 0.5
"""How often a queue checks the letters that wait for a quota."""


def original_of(letter: BatchRecord, offset: int) -> BatchRecord:
    """Rebuild a job's message from its dead letter. `offset` is the job's, and the added headers are removed."""
    times = [value for name, value in letter.headers if name == _TIME_HEADER and value and value.isdigit()]
    sent_ms = int(times[-1]) if times else -1  # -1 stands for no timestamp
    headers = tuple([(name, value) for name, value in letter.headers if not name.startswith(HEADER_PREFIX)])
    return replace(letter, offset=offset, timestamp_ms=sent_ms, headers=headers)


def reason_in(letter: BatchRecord) -> str:
    """Why the job of a dead letter has failed."""
    return (dict(letter.headers).get(REASON_HEADER) or b"").decode(errors="replace")


class DeadLetters:
    """Moves the failed jobs of one queue to its dead-letter topic, and reads their messages. Not thread-safe."""

    def __init__(self, queue: Queue, damage: Damage) -> None:
        self.lookup = LetterLookup(queue)
        self.lock = asyncio.Lock()
        """Held during a move, and by whoever else changes failed jobs."""

        self._queue = queue
        self._damage = damage
        """The ranges of the queue's own topic that are known to be unreadable."""
        self._state = queue.state
        self._context = queue.context
        self._logs = queue.context.logs

        self._moving = queue.background_work("moving dead letters", self._run)
        self._waiting: list[asyncio.Future[None]] = []
        """The callers of `wait` whose jobs the next round of `_run` moves."""
        self._producer = OutboxProducer(self._context.new_producer_id)
        """Gives each move a producer id and an epoch that no other batch has."""
        self._starts: dict[Destination, int] = {}
        """Where each dead-letter partition began when it was last checked."""
        self._has_usual_name = False
        """Whether the usual name of the automatic topic is known to be this queue's."""

        queue.owner.after(Failed, lambda _: self._start())
        queue.owner.after(MessagesRead, self._note_malformed)
        self._start()

    def close(self) -> None:
        """End the wait of all callers of `wait`, because the queue is being closed."""
        self._release(self._waiting)

    def topic_name(self) -> str | None:
        """The name of the dead-letter topic according to the present settings; None if the queue has no such topic."""
        group = self._state.group
        topic = self._state.topic
        entry = self._context.registry.of_group(group).get(topic)
        is_unique = entry is not None and entry.has_unique_name
        return dead_letter_topic(group, topic, self._queue.settings.dead_letter_topic, is_unique=is_unique)

    async def choose_name(self) -> None:
        """Take a unique name for the automatic topic if another queue has the usual one. Raises: Unavailable."""
        group = self._state.group
        topic = self._state.topic
        if not self._has_usual_name and self.topic_name() == automatic_letter_topic(group, topic):
            self._has_usual_name = not await is_name_taken(self._context, group, topic)
            if not self._has_usual_name:
                await self._context.registry.update(group, topic, has_unique_name=True)

    def _note_malformed(self, change: MessagesRead) -> None:
        """Start to move jobs to the dead-letter topic, if some have failed as soon as their messages were read."""
        if change.failed:
            self._start()

    def _start(self) -> None:
        """Start the background task that moves failed jobs, if there are any."""
        if self._has_work():
            self._moving.start()

    async def wait(self) -> None:
        """Wait until the jobs that have failed so far are in the dead-letter topic.

        This also returns if moving them fails or has to wait for a quota, or if the queue is closed.
        """
        if self._moving.is_running and _PROBLEM not in self._queue.problems and self._queue.closed is None:
            moved = asyncio.get_running_loop().create_future()
            self._waiting.append(moved)
            await moved

    def _has_work(self) -> bool:
        """Whether the queue is open, and has failed jobs to move or an interrupted move to finish."""
        has_failed = any(jobs.failed for jobs in self._state.partitions.values())
        return self._queue.closed is None and (has_failed or self._state.move is not None)

    def _release(self, waiting: list[asyncio.Future[None]]) -> None:
        """End the wait of these callers of `wait`."""
        for future in waiting:
            set_outcome(future, None, None)

    async def _run(self) -> None:
        """Move failed jobs until none is left. After an error, report a problem and try again after a pause."""
        while self._has_work():
            waiting = self._waiting  # later callers wait for the next round, which includes their jobs
            self._waiting = []
            try:
                async with self.lock:
                    is_throttled = await self._move_all()
            except LogMQError as error:
                problem = f"dead letters stay in the queue until they can be stored in {self.topic_name()}: {error}"
                self._queue.report_problem(_PROBLEM, problem)
                self._release(waiting + self._waiting)
                await asyncio.sleep(DEAD_LETTER_RETRY_S)
            else:
                self._queue.problems.pop(_PROBLEM, None)
                if is_throttled:
                    self._release(waiting)
                    await asyncio.sleep(_QUOTA_PAUSE_S)
            finally:
                self._release(waiting)

        self._queue.problems.pop(_PROBLEM, None)
        self._release(self._waiting)
        self._waiting = []
        self._queue.outcomes.payers.clear()  # no failed job is left whose letter a user's quota would pay for

    # -- moving --------------------------------------------------------------------------------------------------------

    async def _move_all(self) -> bool:
        """Move all jobs that have failed by now to the dead-letter topic, after finishing any interrupted move.

        If the queue has no such topic, the jobs are dropped. Returns whether some jobs have to wait for a user's quota.
        Raises: LogMQError, after moving all that can be moved.
        """
        if self._state.move is not None:
            await self._resume(self._state.move)
        self._queue.advance()  # adopt changed settings, and expire locks, which may fail more jobs

        await self.choose_name()
        if (name := self.topic_name()) is None:
            for (index, _), offsets in self._failed().items():
                self._queue.outcomes.finish(index, offsets)
            self._queue.wake()  # it hands out nothing while too many jobs have failed
            return False

        target = await self._open_target(name)
        await store_ownership(self._queue, name)
        await begin_noting_losses(self._queue)

        refusal = None  # the error for a letter that has to stay behind; the others are still moved
        is_throttled = False
        for (index, user), offsets in self._failed().items():
            destination = Destination(name, target.id, index % target.partition_count)
            handled_count = 0
            while handled_count < len(offsets) and not self._is_over_quota(user):
                letters = await self._letters(index, offsets[handled_count : handled_count + DEAD_LETTERS_AT_ONCE])
                handled_count += len(letters)
                fitting, first_refusal = self._fitting(index, letters, target)
                refusal = first_refusal or refusal
                if fitting:
                    await self._move(index, fitting, destination)
                    self._charge(user, sum(map(size_of, fitting.values())))
            if handled_count < len(offsets):
                is_throttled = True

        if refusal is not None:
            raise refusal
        return is_throttled

    def _fitting(
        self, index: int, letters: dict[int, BatchRecord], target: TopicMetadata
    ) -> tuple[dict[int, BatchRecord], LogMQError | None]:
        """Return the letters that can be moved to `target` now, and the error for the first one that cannot, if any."""
        fitting = {}
        first_refusal: LogMQError | None = None
        for offset, letter in letters.items():
            refusal = self._unread(index, offset, letter) or _refusal(target, letter)
            if refusal is None:
                fitting[offset] = letter
            elif first_refusal is None:
                first_refusal = refusal
        return fitting, first_refusal

    def _failed(self) -> dict[tuple[int, str], list[int]]:
        """The offsets of the failed jobs, by their partition and the user whose quota pays for their letters, or ""."""
        failed: dict[tuple[int, str], list[int]] = {}
        payers = self._queue.outcomes.payers
        for index, jobs in self._state.partitions.items():
            for offset in sorted(jobs.failed):
                user = payers.get(JobId(index, offset), "") if payers else ""
                failed.setdefault((index, user), []).append(offset)
        return failed

    def _charge(self, user: str, size: int) -> bool:
        """Charge `size` bytes of dead letters to a user's produce quota, and return whether the quota is exceeded."""
        users = self._context.users()
        return bool(user and users is not None and users.charge_produce(user, size))

    def _is_over_quota(self, user: str) -> bool:
        """Whether a user's dead letters have to wait for that user's produce quota."""
        return self._charge(user, 0)  # charging nothing only checks the quota

    def _unread(self, index: int, offset: int, letter: BatchRecord) -> Damaged | None:
        """The error for a letter that lacks the copy of its message because the message is damaged; otherwise None.

        Such a job is not moved until its message can be read again.
        """
        damaged = self._damage.around(index, offset)
        if damaged is None or not self._queue.settings.copies_dead_letters:
            return None
        if _TIME_HEADER in dict(letter.headers):  # the letter has the copy
            return None
        return Damaged(str(TopicPartition(self._state.topic, index)), *damaged)

    async def _open_target(self, name: str) -> TopicMetadata:
        """Return the dead-letter topic with this name, after creating it if it is automatic and missing.

        Raises: InvalidSetting, UnknownTopic or ValuesOnly, if the topic may not or cannot take the letters.
        """
        source = self._queue.topic()
        topics = self._logs.topics
        if name == source.name:
            raise InvalidSetting(DEAD_LETTER_TOPIC, "a topic cannot be its own dead-letter topic")
        self._check_rights(name)

        try:
            target = await topics.find(name)
        except UnknownTopic:
            if self._queue.settings.dead_letter_topic != AUTOMATIC:
                raise
            settings = settings_for(self._context, self._state.group, source)
            with suppress(TopicExists):
                await topics.create(name, format=Format.BATCH, partition_count=1, overrides=settings)
            target = await topics.find(name)

        target = await topics.conversions.prepare_for_keys(name)  # an unused topic may still become a batch topic
        if target.format is Format.PLAIN:
            raise ValuesOnly(name, "headers", "headers")
        return target

    def _check_rights(self, target: str) -> None:
        """Check that the user who named the dead-letter topic may copy messages there. Raises: InvalidSetting.

        There is nothing to check if the settings have no such user.
        """
        users = self._context.users()
        source = self._state.topic
        if (named_by := self._queue.settings.dead_letter_topic_named_by) is not None:
            user, address = named_by
            if users is None or not users.may_copy(user, address, source, target):
                reason = f"it was set by {user}, who needs the rights to read {source} and to write to {target}"
                raise InvalidSetting(DEAD_LETTER_TOPIC, reason)

    async def _letters(self, index: int, offsets: list[int]) -> dict[int, BatchRecord]:
        """Build the dead letters of as many of these failed jobs as one read covers, and return them by job offset."""
        records = await self.messages(index, offsets)
        failed = self._state.partitions[index].failed
        return {offset: self._letter(index, offset, record, failed[offset]) for offset, record in records.items()}

    def _letter(self, index: int, offset: int, record: BatchRecord | None, failure: Failure) -> BatchRecord:
        """Build the dead letter of a failed job, with headers that say which job has failed, how often and why.

        The letter also has a copy of the job's message, `record`, if that exists and the queue's settings ask for it.
        """
        if not self._queue.settings.copies_dead_letters:
            record = None
        details = {"delivery.count": failure.attempts, "message": failure.reason}
        if record is not None:
            details["timestamp"] = record.timestamp_ms
        added = job_headers(self._state, JobId(index, offset))
        added += tuple([header(name, fact) for name, fact in details.items()])

        # The letter's own offset and time are 0 here, since `_append_of` sets them.
        if record is None:
            return BatchRecord(0, 0, None, None, added)
        # `original_of` removes the headers of an earlier letter, in case the message is itself a dead letter.
        return BatchRecord(0, 0, record.key, record.value, original_of(record, offset).headers + added)

    async def _move(self, index: int, letters: dict[int, BatchRecord], destination: Destination) -> None:
        """Note in the queue's state that these letters are about to be moved (step 1), and then append them."""
        producer_id, epoch = await self._producer.next()
        move = Move(index, list(letters), destination, producer_id, epoch)
        self._queue.apply(Moving(self._state.number, move))
        await self._append(move, list(letters.values()))

    async def _resume(self, move: Move) -> None:
        """Finish a move that a crash or an error has interrupted, by appending its batch again.

        The move is given up if its topic is gone or has been replaced, or refuses the producer. Its jobs then stay
        failed, and get a new move.
        """
        letters: dict[int, BatchRecord] = {}
        topic = await self.lookup.topic_of(move.destination)
        # A topic that was rediscovered from its files has a new id, but may still have the batch.
        if topic is not None and topic.format is Format.BATCH and may_have_had_id(topic, move.destination.topic_id):
            move = replace(move, destination=move.destination._replace(topic_id=topic.id))
            while len(letters) < len(move.offsets):
                letters |= await self._letters(move.partition, move.offsets[len(letters) :])
            with suppress(ProducerError):  # only a state that was lost and is out of date can have an old epoch
                await self._append(move, list(letters.values()))
        if self._state.move is not None:  # a successful append would have ended it
            self._queue.apply(Moving(self._state.number, None))

    async def _append(self, move: Move, letters: list[BatchRecord]) -> None:
        """Once the move is durable, append its letters to their topic (step 2), and note their offsets (step 3)."""
        await self._queue.log.flush()
        append = _append_of(move, letters, self._context.clock.now_ms())
        (appended,) = all_stored(await self._logs.records.append([append]))

        failed = self._state.partitions[move.partition].failed
        attempts = [failed[offset].attempts for offset in move.offsets]
        buried = Columns(move.offsets, range(appended.first_offset, appended.next_offset), attempts)
        self._queue.apply(Buried(self._state.number, move.partition, move.destination, buried.pack()))

        # Forget whose quotas were to pay for these letters.
        if payers := self._queue.outcomes.payers:
            for offset in move.offsets:
                payers.pop(JobId(move.partition, offset), None)
        self._queue.wake()  # it hands out nothing while too many jobs have failed

    # -- reading -------------------------------------------------------------------------------------------------------

    async def stand_in(self, index: int, offset: int) -> BatchRecord | None:
        """Rebuild a job's message from its dead letter, for when the topic no longer has it. Raises: Unavailable.

        Returns None if the job has no letter with a copy of its message, or if the message is older than the queue may
        keep messages.
        """
        letter = await self.lookup.letter_of(JobId(index, offset))
        if letter is None or _TIME_HEADER not in dict(letter.headers):
            return None
        # Each failure makes a new letter, so without the check of its age, retries could keep a message for ever.
        message = original_of(letter, offset)
        age_ms = age_max_ms(self._context, self._state.group, self._queue.topic())
        if age_ms is None or message.timestamp_ms >= self._queue.context.clock.now_ms() - age_ms:
            return message
        return None

    async def messages(self, index: int, offsets: list[int]) -> dict[int, BatchRecord | None]:
        """Read the messages of the first of these jobs, as many as one read gives, and return them by offset.

        If the topic no longer has a message, the job's dead letter stands in for it, or else None.
        """
        return await self._messages(Selection(READ_SIZE), index, offsets)

    async def each_message(self, index: int, offsets: list[int]) -> AsyncIterator[tuple[int, BatchRecord | None]]:
        """Yield the offset and the message of each of these jobs, as `each_read` reads them."""
        async for messages in self.each_read(index, offsets):
            for pair in messages.items():
                yield pair

    async def each_read(self, index: int, offsets: list[int]) -> AsyncIterator[dict[int, BatchRecord | None]]:
        """Yield the messages of these jobs by offset, one read at a time. Other clients get a turn in between."""
        while offsets and (messages := await self.messages(index, offsets)):
            yield messages
            offsets = offsets[len(messages) :]
            if offsets:
                await asyncio.sleep(0)

    async def keys(self, index: int, offsets: list[int]) -> Keys:
        """Read the message keys of the first of these jobs, mostly without decoding the messages.

        Returns the keys by offset, with None for a message that cannot be read.
        """
        keys: Keys = {}
        selection = Selection(READ_SIZE, keys=keys)  # the read fills `keys`
        records = await self._messages(selection, index, offsets)  # only those whose keys were not picked out
        if not records:
            return keys
        keys |= {offset: None if record is None else record.key for offset, record in records.items()}
        return dict(sorted(keys.items()))

    async def _messages(self, selection: Selection, index: int, offsets: list[int]) -> dict[int, BatchRecord | None]:
        """Read the messages at these offsets into `selection`, note any damage, and return the messages by offset.

        If the topic no longer has a message, the job's dead letter stands in for it, or else None.
        """
        await self._queue.context.reader.select_into(selection, self._queue.topic(), index, offsets)
        for damaged in selection.damaged:
            self._damage.note(index, damaged)
        return {offset: record or await self.stand_in(index, offset) for offset, record in selection.records().items()}

    # -- keeping -------------------------------------------------------------------------------------------------------

    def needed(self, *, with_failed: bool) -> dict[str, dict[int, int]]:
        """By topic and partition, the offset from which retention has to keep this queue's dead letters.

        The letters of jobs that were sent back count, and with `with_failed` also those of jobs that are still failed.
        """
        needed: dict[str, dict[int, int]] = {}
        if not self._queue.may_hold:  # the queue may not keep letters beyond their retention
            return needed

        for jobs in self._state.partitions.values():
            lists = list(jobs.revived.items())
            if with_failed:
                lists += jobs.buried.items()
            for (topic, _, index), letters in lists:
                if letters.count:
                    offsets = needed.setdefault(topic, {})
                    offsets[index] = min(offsets.get(index, NEVER), letters.lowest_value())
        return needed

    async def recover(self) -> None:
        """Check the letters after a start, and give an automatic topic its settings back. Raises: LogMQError."""
        await self.lookup.check()
        await self.choose_name()
        if self._queue.settings.dead_letter_topic == AUTOMATIC and (name := self.topic_name()) is not None:
            topic = self._logs.topics.get(name)
            if topic.is_found and not topic.overrides:  # it was rediscovered from its files, without its settings
                settings = settings_for(self._context, self._state.group, self._queue.topic())
                await self._logs.topics.alter(name, overrides=settings)

    async def forget_deleted(self) -> None:
        """Finish the buried jobs whose dead letters have been deleted. Jobs with lost letters stay.

        Raises: Unavailable.
        """
        partitions = self._state.partitions
        in_use = {one for jobs in partitions.values() for one, letters in jobs.buried.items() if letters.count}
        for destination in sorted([one for one in in_use if not one.is_lost]):
            start = await self._start_of(destination)
            if start > self._starts.get(destination, 0):  # more letters have been deleted since the last check
                await self.lookup.find_copies(destination)  # some of the deleted letters may have copies
                for index in list(partitions):
                    await self._forget_before(index, destination, start)
                self._starts[destination] = start

    async def _start_of(self, destination: Destination) -> int:
        """The offset at which a dead-letter partition begins now; NEVER if its topic has been deleted."""
        topic = await self.lookup.topic_of(destination)
        if topic is None or topic.id != destination.topic_id:
            return NEVER
        partition = TopicPartition(destination.topic, destination.partition)
        await self._logs.refresh_bounds([partition])
        return self._logs.records.bounds(partition).log_start_offset

    async def _forget_before(self, index: int, destination: Destination, start: int) -> None:
        """Finish the failed jobs of a partition whose letters in `destination` were before the offset `start`."""
        buried = self._state.partitions[index].buried[destination]
        next_offset = 0
        while entries := list(islice(buried.entries(next_offset), JOBS_PER_STEP)):
            gone = [offset for offset, letter_offset, _ in entries if letter_offset < start]
            if gone:
                self._queue.outcomes.finish(index, gone)
            last_offset, _, _ = entries[-1]
            next_offset = last_offset + 1
            await asyncio.sleep(0)


def _append_of(move: Move, letters: list[BatchRecord], now_ms: int) -> Append:
    """Encode the letters of a move as the first batch of the move's idempotent producer."""
    count = len(letters)
    keys = [letter.key for letter in letters]
    values = [letter.value for letter in letters]
    headers = [letter.headers for letter in letters]
    data = batch_of(
        body=encode_fields(keys, values, headers, [0] * count, range(count)),
        base_offset=0,
        last_offset_delta=count - 1,
        record_count=count,
        base_timestamp_ms=now_ms,
        max_timestamp_ms=now_ms,
        producer=(move.producer_id, move.epoch, 0),  # the first sequence number is 0
    )
    return Append(
        TopicPartition(move.destination.topic, move.destination.partition),
        data,
        starts=(0,),
        offsets=(0,),
        offset_count=count,
        timestamp_ms=now_ms,
        producer=ProducerBatch(move.producer_id, move.epoch, 0, count),
        is_outcome=True,
    )


def _refusal(target: TopicMetadata, letter: BatchRecord) -> LogMQError | None:
    """Why the dead-letter topic cannot take this letter; None if it can."""
    if (size := size_of(letter)) > target.settings.message_size_max_bytes:
        return MessageTooLarge(size, target.settings.message_size_max_bytes)
    if target.settings.is_compacted and letter.key is None:
        return KeyMissing(target.name)
    return None
