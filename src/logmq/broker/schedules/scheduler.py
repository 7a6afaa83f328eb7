"""Sends the ticks of all schedules, on the broker that leads their table.

One timer waits for the earliest tick. A task for each topic with due ticks then sends them in batches, so a topic with
a problem does not delay the others. A tick is sent exactly once, in one of two ways:

single broker   its message and the row that moves the schedule on are one atomic commit.
cluster         that row also puts the batch into an outbox. The batch is then appended by an idempotent producer until
                it is acknowledged, by the next leader of the table if necessary. The partition recognizes a repetition.
"""

import asyncio
import heapq
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from itertools import islice
from typing import Protocol

from logmq.broker.producer_ids import OutboxProducer
from logmq.broker.producing.contents import Content
from logmq.broker.producing.placement import KeyPlacement
from logmq.broker.producing.runs import runs
from logmq.broker.schedules.messages import append_of, checked_size, encode_batch, message_of
from logmq.broker.schedules.table import Definition, Delivered, Entry, Outgoing, Owner, ScheduleTable, Ticked
from logmq.broker.tables.coordinators import index_of
from logmq.broker.tables.table import write_together
from logmq.broker.topic_logs import TopicLogs
from logmq.broker.topics import may_have_had_id
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import LogMQError, ProducerError, RequestError, Throttled, UnknownTopic
from logmq.limits import KIB, SCHEDULE_CLOCK_CHECK_S, SCHEDULE_RETRY_S
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records.batches import NO_PRODUCER
from logmq.runtime.background import Tasks
from logmq.runtime.clock import DATE_CHANGE_MIN_MS, Clock
from logmq.storage.calls import all_stored, wait_for_capacity
from logmq.wire.masking import SecretParameters

_log = logger(__name__)

_STEP_COUNT = 1000
"""Ticks of one topic that are encoded before other clients get their turn, in some 15 ms."""
_BATCH_SIZE = 256 * KIB
_RECORD_OVERHEAD_SIZE = 32
_TOPICS_AT_ONCE = 100
"""Topics whose ticks are being stored at a time."""


class ScheduleOwners(Protocol):
    """The rights and quotas of the owners of schedules. A `user` is a principal as text, such as `User:alice`."""

    def check_write(self, user: str, address: str, topic: str, *, is_user: bool) -> None:
        """Check that a principal at this address may write to a topic. Raises: NotAuthorized, UnknownUser."""
        ...

    def is_restricted(self, user: str) -> bool:
        """Whether access rules apply to a principal: they are enforced, and it is not a superuser."""
        ...

    def charge_produce(self, user: str, size: int) -> float:
        """Charge so many bytes to a user's produce quota. Returns the seconds until its debt is paid off."""
        ...


@dataclass(frozen=True, slots=True)
class ScheduleServices:
    """What schedules use of their broker."""

    logs: TopicLogs
    clock: Clock
    owners: ScheduleOwners
    key_placement: Callable[[], KeyPlacement]
    new_producer_id: Callable[[], Awaitable[int]]
    secret_parameters: Callable[[str], SecretParameters]
    """Takes a topic."""


@dataclass(slots=True)
class _Tick:
    entry: Entry
    time_ms: int
    next_ms: int
    message: Content
    size: int


@dataclass(slots=True)
class _Delivery:
    """The appending of a partition's batch in the outbox."""

    task: asyncio.Task[None]
    waiting: list[Entry] = field(default_factory=list)
    """Schedules that are due, and whose messages go to the same partition."""
    failure: str | None = None


class Scheduler:
    """The coordinator of the table of schedules. Not thread-safe."""

    def __init__(self, table: ScheduleTable, services: ScheduleServices) -> None:
        """Starts at once, with what is left in the outbox and with the ticks that were missed."""
        self.table = table
        self.tick_counts: Counter[str] = Counter()
        """The ticks sent since the table was loaded, by topic."""
        self._services = services
        self._logs = services.logs
        self._clock = services.clock
        self._heap: list[tuple[int, str, str]] = []
        """The `wake_ms`, topic and name of each entry. Items of replaced and deleted schedules are skipped."""
        self._timer: asyncio.TimerHandle | None = None
        self._due: dict[str, dict[str, None]] = {}
        """The names of the due schedules, in order, for each topic that has a task to send them."""
        self._deliveries: dict[TopicPartition, _Delivery] = {}
        self._producers: dict[TopicPartition, OutboxProducer] = {}
        self._throttled_until_s: dict[str, float] = {}
        self._storing = asyncio.Semaphore(_TOPICS_AT_ONCE)
        self._tasks = Tasks()
        self._is_closed = False
        for partition in table.outbox:
            self._start_delivery(partition)
        self.plan(table)

    def close(self) -> None:
        """Stop, because the broker does or another one leads the table now."""
        self._is_closed = True
        self.table.close()
        if self._timer is not None:
            self._timer.cancel()
        self._tasks.cancel_nowait()

    async def catch_up(self) -> None:
        """Send the ticks that are due now, and return when they are stored or have failed."""
        self._wake()
        while self._due:
            await asyncio.wait(self._tasks, return_when=asyncio.FIRST_COMPLETED)
            self._wake()

    # -- problems ----------------------------------------------------------------------------------------------------

    def problems_of(self, topic: str, entries: Iterable[Entry]) -> list[str | None]:
        """For each of some schedules of one topic, what keeps it from sending its ticks on time, if anything."""
        now_ms, refusals = self._clock.now_ms(), _Refusals(self._services)
        stuck = next((it.failure for one, it in self._deliveries.items() if one.topic == topic and it.failure), None)
        return [refusals.of(one.definition) or one.failure or stuck or _clock_problem(one, now_ms) for one in entries]

    def _postpone(self, entries: Sequence[Entry], reason: str) -> None:
        """Try these schedules of one topic again later. Their ticks stay due."""
        if new := [entry.definition for entry in entries if entry.failure != reason]:
            where = {"topic": new[0].topic, "schedule": new[0].name, "count": len(new), "reason": reason}
            _log.warning("cannot send the tick of a schedule; retrying", extra=where)
        for entry in entries:
            entry.failure = reason
        self.plan(entries, self._clock.now_ms() + round(SCHEDULE_RETRY_S * 1000))
        self._report_failure(entries[0].definition.topic, reason)

    def _report_failure(self, topic: str, reason: str) -> None:
        """Show among the broker's problems that schedules of a topic are failing, until none is."""

        def lasts() -> bool:
            own = (entry.failure for entry in self.table.topics.get(topic, {}).values())
            stuck = (delivery.failure for partition, delivery in self._deliveries.items() if partition.topic == topic)
            return not self._is_closed and (any(stuck) or any(own))

        message = f"schedules of topic {topic} cannot send their ticks: {reason}"
        self.table.store.metrics.problems.report(ProblemKind.SCHEDULE, message, topic, tolerated=1, lasts=lasts)

    # -- the timer ---------------------------------------------------------------------------------------------------

    def plan(self, entries: Iterable[Entry], wake_ms: int | None = None) -> None:
        """Look at these schedules again at `wake_ms`, or by default at their next ticks."""
        for entry in entries:
            entry.wake_ms = entry.next_ms if wake_ms is None else wake_ms
            heapq.heappush(self._heap, (entry.wake_ms, entry.definition.topic, entry.definition.name))
        if len(self._heap) > 2 * self.table.count:
            planned = [(one.wake_ms, one.definition) for one in self.table if one.wake_ms is not None]
            self._heap = sorted([(time_ms, definition.topic, definition.name) for time_ms, definition in planned])
        self._set_timer()

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._heap and not self.table.closed:
            delay_s = min((self._heap[0][0] - self._clock.now_ms()) / 1000, SCHEDULE_CLOCK_CHECK_S)
            self._timer = asyncio.get_running_loop().call_later(max(delay_s, 0), self._wake)

    def _wake(self) -> None:
        now_ms, heap = self._clock.now_ms(), self._heap
        while heap and heap[0][0] <= now_ms:
            wake_ms, topic, name = heapq.heappop(heap)
            entry = self.table.get(topic, name)
            if entry is not None and entry.wake_ms == wake_ms:
                entry.wake_ms = None
                if topic not in self._due:
                    self._due[topic] = {}
                    self._tasks.start(self._send_due(topic))
                self._due[topic][name] = None
        self._set_timer()

    # -- sending -----------------------------------------------------------------------------------------------------

    async def _send_due(self, topic: str) -> None:
        due = self._due[topic]
        try:
            while due:
                async with self.table.lock(topic), self._storing:
                    names = list(islice(due, _STEP_COUNT))
                    for name in names:
                        del due[name]
                    found = [self.table.get(topic, name) for name in names]
                    # A schedule that was replaced meanwhile has been planned again.
                    await self._step([entry for entry in found if entry is not None and entry.wake_ms is None])
                if len(names) == _STEP_COUNT:
                    await self._wait_for_deliveries(topic)
        finally:
            del self._due[topic]

    async def _wait_for_deliveries(self, topic: str) -> None:
        """Without this wait, a long backlog would be encoded again after each delivery."""
        if tasks := [one.task for partition, one in self._deliveries.items() if partition.topic == topic]:
            await asyncio.wait(tasks, timeout=SCHEDULE_RETRY_S)

    async def _step(self, entries: list[Entry]) -> None:
        """Send the ticks of some schedules of one topic. Each is then planned again, or waits for a delivery."""
        ticks = self._ticks_of(entries)
        if not ticks:
            return
        name = ticks[0].entry.definition.topic
        keys = [tick.message.key for tick in ticks if tick.message.key is not None]
        with await self._services.key_placement().hold(name) if keys else nullcontext():
            await self._place_and_send(self._logs.topics.get(name), ticks, keys)

    async def _place_and_send(self, topic: TopicMetadata, ticks: list[_Tick], keys: list[bytes]) -> None:
        by_partition: dict[int, list[_Tick]] = {}
        if topic.partition_count == 1:
            by_partition[0] = ticks
        else:
            place = await self._services.key_placement().for_keys(topic, keys)
            for tick in ticks:
                key, name = tick.message.key, tick.entry.definition.name
                index = index_of(name, topic.partition_count) if key is None else place(key)
                by_partition.setdefault(index, []).append(tick)
        await asyncio.gather(*[self._send(topic, index, those) for index, those in by_partition.items()])

    def _ticks_of(self, entries: list[Entry]) -> list[_Tick]:
        """The latest due tick of each schedule. Those that cannot be sent now are postponed."""
        now_ms, refusals, ticks = self._clock.now_ms(), _Refusals(self._services), []
        failed: dict[str, list[Entry]] = {}
        now_s = self._clock.monotonic()
        self._throttled_until_s = {user: end_s for user, end_s in self._throttled_until_s.items() if end_s > now_s}
        for entry in entries:
            if entry.next_ms > now_ms:  # the clock was set back
                self.plan([entry])
            elif reason := refusals.of(entry.definition) or self.table.doubt_about(entry):
                failed.setdefault(reason, []).append(entry)
            else:
                try:
                    ticks.append(self._tick_of(entry, now_ms))
                except LogMQError as error:
                    failed.setdefault(str(error), []).append(entry)
        for reason, those in failed.items():
            self._postpone(those, reason)
        return ticks

    def _tick_of(self, entry: Entry, now_ms: int) -> _Tick:
        """The tick of a schedule that is due at `now_ms`, with its checked message and the time of the next tick.

        Raises: Throttled, InvalidSchedule, MessageTooLarge, KeyMissing.
        """
        definition, timing = entry.definition, entry.definition.timing
        if definition.owner.principal in self._throttled_until_s:
            raise Throttled(f"its owner {definition.owner.principal} has exceeded the produce quota")
        time_ms = timing.latest(entry.next_ms, now_ms)
        message, topic = message_of(definition, time_ms), self._logs.topics.get(definition.topic)
        return _Tick(entry, time_ms, timing.after(time_ms), message, checked_size(topic, message))

    async def _send(self, topic: TopicMetadata, index: int, ticks: list[_Tick]) -> None:
        """Store the first batch of these ticks. The others are due again at once, or after its delivery."""
        partition = TopicPartition(topic.name, index)
        if partition in self._deliveries:
            self._deliveries[partition].waiting += [tick.entry for tick in ticks]
            return
        sizes = [tick.size + _RECORD_OVERHEAD_SIZE for tick in ticks]
        batch = next(iter(runs(ticks, sizes, min(_BATCH_SIZE, topic.settings.message_size_max_bytes))))
        missed = [tick.entry.definition.name for tick in batch if tick.time_ms != tick.entry.next_ms]
        try:
            await self._store(topic, partition, batch)
        except LogMQError as error:
            self._postpone([tick.entry for tick in ticks], str(error))
            return
        if missed:
            where = {"topic": topic.name, "schedule": missed[0], "count": len(missed)}
            _log.warning("a schedule has missed ticks; sent one message for all of them", extra=where)
        self._account(topic, batch)
        self.plan([tick.entry for tick in ticks])

    async def _store(self, topic: TopicMetadata, partition: TopicPartition, ticks: Sequence[_Tick]) -> None:
        """Store the messages of some ticks, together with the row that records those ticks.

        Durability: when it returns, the messages are in their partition or in the outbox. Raises: LogMQError.
        """
        await wait_for_capacity(self.table.store)
        if self._logs.topics.with_id(topic.id) is None:  # deleted during one of the waits
            raise UnknownTopic(topic.name)
        times = [(tick.entry.definition.name, tick.time_ms, tick.next_ms) for tick in ticks]
        producer = (NO_PRODUCER, -1) if self._logs.alone else await self._next_producer(partition)
        batch = encode_batch(topic, [tick.message for tick in ticks], self._clock.now_ms(), producer)
        if self._logs.alone:
            row = Ticked(topic.name, times)
            appends = await self._logs.compressor.compress([append_of(partition, batch)])
            await write_together(self.table.store, appends, [(self.table, [row])])
        else:
            await self.table.write([Ticked(topic.name, times, Outgoing(topic.id, partition.index, batch))])
            self._start_delivery(partition)

    def _account(self, topic: TopicMetadata, ticks: Sequence[_Tick]) -> None:
        """Count ticks that were sent, and charge them. An owner over the quota pauses, as a connection would."""
        self.tick_counts[topic.name] += len(ticks)
        sizes: Counter[str] = Counter()
        for tick in ticks:
            tick.entry.failure = None
            sizes[tick.entry.definition.owner.principal] += tick.size
        for user, size in sizes.items():
            if delay_s := self._services.owners.charge_produce(user, size):
                self._throttled_until_s[user] = self._clock.monotonic() + delay_s

    # -- the outbox --------------------------------------------------------------------------------------------------

    async def _next_producer(self, partition: TopicPartition) -> tuple[int, int]:
        producer = self._producers.setdefault(partition, OutboxProducer(self._services.new_producer_id))
        return await producer.next()

    def _start_delivery(self, partition: TopicPartition) -> None:
        self._deliveries[partition] = _Delivery(self._tasks.start(self._deliver(partition)))

    async def _deliver(self, partition: TopicPartition) -> None:
        delivery = self._deliveries[partition]
        while partition in self.table.outbox:
            try:
                await self._append(partition, self.table.outbox[partition])
                await self.table.write([Delivered(*partition)])
            except LogMQError as error:
                if delivery.failure is None:
                    where = {"topic": partition.topic, "partition": partition.index, "reason": str(error)}
                    _log.warning("cannot send the tick of a schedule; retrying", extra=where)
                delivery.failure = f"a tick has not been stored in {partition} yet: {error}"
                self._report_failure(partition.topic, delivery.failure)
                await asyncio.sleep(SCHEDULE_RETRY_S)
        del self._deliveries[partition]
        self.plan(delivery.waiting)

    async def _append(self, partition: TopicPartition, outgoing: Outgoing) -> None:
        """Append a batch, unless its topic was deleted. Raises: LogMQError."""
        try:
            topic = await self._logs.topics.find_partition(partition)
        except RequestError:
            return
        if topic.format is Format.BATCH and may_have_had_id(topic, outgoing.topic_id):
            with suppress(ProducerError):  # the next epoch has been used, which happens only after this was stored
                all_stored(await self._logs.records.append([append_of(partition, outgoing.data)]))

    def forget_topic(self, topic: str) -> None:
        """Release what is kept for a topic that no longer has schedules."""
        self.tick_counts.pop(topic, None)
        self._producers = {one: producer for one, producer in self._producers.items() if one.topic != topic}


class _Refusals:
    """Why schedules may not write to their topics at this moment. Each topic and owner is checked once."""

    def __init__(self, services: ScheduleServices) -> None:
        self._services = services
        self._known: dict[tuple[str, int, Owner], str | None] = {}

    def of(self, definition: Definition) -> str | None:
        key = definition.topic, definition.topic_id, definition.owner
        if key not in self._known:
            self._known[key] = self._check(*key)
        return self._known[key]

    def _check(self, name: str, topic_id: int, owner: Owner) -> str | None:
        if not has_topic(self._services.logs, name, topic_id):
            return "its topic was deleted; set the schedule again, or delete it"
        try:
            self._services.owners.check_write(owner.principal, owner.address, name, is_user=owner.is_user)
        except LogMQError as error:
            return f"its owner may no longer write to the topic: {error}"
        return None


def has_topic(logs: TopicLogs, name: str, topic_id: int) -> bool:
    """Whether the topic of a schedule exists, and is not a later one with the same name."""
    try:
        return may_have_had_id(logs.topics.get(name), topic_id)
    except UnknownTopic:
        return False


def _clock_problem(entry: Entry, now_ms: int) -> str | None:
    if (behind_ms := entry.since_ms - now_ms) < DATE_CHANGE_MIN_MS:
        return None
    return (
        f"the broker's clock was set back by at least {behind_ms // 1000} s, and the schedule waits for it so that no"
        " tick is repeated; if the clock is right now, delete the schedule and set it again"
    )
