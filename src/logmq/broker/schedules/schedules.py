"""Sets, lists and deletes schedules. The methods work on any broker, and run on the one that leads the table."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from msgspec.structs import replace

from logmq.broker.producing.contents import Content
from logmq.broker.schedules.messages import checked_size, message_of, new_uuid_key
from logmq.broker.schedules.scheduler import Scheduler, ScheduleServices, has_topic
from logmq.broker.schedules.table import Definition, Deleted, Entry, Schedule, ScheduleTable, size_of
from logmq.broker.schedules.timing import Cron
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import routed
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import TooManySchedules, UnknownSchedule, UnknownTopic
from logmq.limits import MIB, SCHEDULES_SIZE_PER_THOUSAND
from logmq.model import SCHEDULES_TOPIC, TopicPartition
from logmq.records.job_headers import as_copy
from logmq.records.records import BatchRecord
from logmq.runtime.turns import in_turns
from logmq.storage.engine import LogStore
from logmq.wire.http.records import HeaderAnswer, field_of
from logmq.wire.http.schedules import TASK_SCHEDULE_PREFIX, ScheduleAnswer, ScheduleMessage
from logmq.wire.job_records import task_in
from logmq.wire.masking import SecretParameters, masked

_log = logger(__name__)

_REFUSAL_SHOWN_S = 60.0
"""A worker tries again several times within this time."""

_TURN_COUNT = 2000
"""Schedules that are checked for problems before other clients get their turn."""


class TopicCounts(NamedTuple):
    """The schedules of a topic, those that have a problem, and the ticks since the table was loaded."""

    topic: str
    schedules: int
    problems: int
    ticks: int


class ScheduledTask(NamedTuple):
    """A task that a schedule of `topic` calls. With `is_declared`, that is the schedule in the task's decorator."""

    topic: str
    task: str
    is_declared: bool


def _only_partition(_: object) -> int:
    return 0


class Schedules:
    """The schedules of all topics. Not thread-safe."""

    def __init__(self, services: ScheduleServices, store: LogStore) -> None:
        """`store` must be this broker's own."""
        self._services = services
        self._logs = logs = services.logs
        self._store = store
        self._reserved_counts: Counter[str | None] = Counter()
        self._reserved_sizes: Counter[str | None] = Counter()
        """What the schedules that are being stored will add for each owner, and under None to the whole table."""
        self.coordinators = Coordinators(
            store, logs.topics, SCHEDULES_TOPIC, self._load, table_of=lambda one: one.table, router=logs.cluster.router
        )

    async def _load(self, partition: TopicPartition) -> Scheduler:
        table = ScheduleTable(self._store, partition)
        await table.load()
        await self._logs.topics.refresh()  # the topics of the newest schedules may not be known here yet
        return Scheduler(table, self._services)

    async def _exists(self) -> bool:
        """Whether there is a table, which the first schedule creates."""
        try:
            await self._logs.topics.find(SCHEDULES_TOPIC)
        except UnknownTopic:
            return False
        return True

    # -- setting -----------------------------------------------------------------------------------------------------

    async def set(self, definition: Definition) -> ScheduleAnswer:
        """Create or replace a schedule. Its next tick stays as it is if it is due, or if the timing is the same.

        Its message must have passed `check_message`.
        Durability: as an append, when it returns.
        Raises: as `checked_size`; TooManySchedules, UnknownTopic, RetriableError, Unavailable.
        """
        topic = self._logs.check_producible(TopicPartition(definition.topic, 0), keyed=True)
        checked_size(topic, message_of(definition, self._services.clock.now_ms()))
        await self.coordinators.open()
        return await self._set(definition)

    @routed("schedules.set", key=_only_partition)
    async def _set(self, definition: Definition) -> ScheduleAnswer:
        scheduler = await self.coordinators.wait_for(0)
        table = scheduler.table
        if self._logs.topics.with_id(definition.topic_id) is None:
            await self._logs.topics.refresh()

        async def change() -> ScheduleAnswer:
            if not has_topic(self._logs, definition.topic, definition.topic_id):
                raise UnknownTopic(definition.topic)
            entry = table.get(definition.topic, definition.name)
            wanted = definition
            if entry is not None and entry.definition.uuid_key and definition.uuid_key:
                wanted = replace(definition, uuid_key=entry.definition.uuid_key)  # a restore may repeat later ticks

            if entry is None or entry.definition != wanted or table.doubt_about(entry):
                with self._reserving(table, entry, wanted):
                    await table.write([self._row_of(entry, wanted)])
                entry = table.topics[definition.topic][definition.name]
                scheduler.plan([entry])
            return _answers(scheduler, definition.topic, [entry])[0]

        return await table.in_order(definition.topic, change)

    def _row_of(self, before: Entry | None, definition: Definition) -> Schedule:
        now_ms = self._services.clock.now_ms()
        if before is None or not has_topic(self._logs, definition.topic, before.definition.topic_id):
            return Schedule(definition, now_ms, definition.timing.after(now_ms))
        if before.definition.timing == definition.timing or before.next_ms <= now_ms:
            return Schedule(definition, before.since_ms, before.next_ms, before.last_ms)
        since_ms = max(now_ms, before.last_ms or 0)  # the clock may have been set back
        return Schedule(definition, since_ms, definition.timing.after(since_ms), before.last_ms)

    @contextmanager
    def _reserving(self, table: ScheduleTable, before: Entry | None, definition: Definition) -> Iterator[None]:
        """Count a schedule against the limits while it is being stored. Raises: TooManySchedules."""
        owner, size = definition.owner.principal, size_of(definition)
        owned = before if before is not None and before.definition.owner.principal == owner else None
        counts = Counter({None: int(before is None), owner: int(owned is None)})
        sizes = Counter({None: size - (before.size if before else 0), owner: size - (owned.size if owned else 0)})
        counts, sizes = +counts, +sizes  # only growth is checked and reserved
        self._reserved_counts += counts
        self._reserved_sizes += sizes

        def check(whose: str | None, count: int, size: int, count_max: int, setting: str) -> None:
            of_owner = "" if whose is None else f" of {whose}, who is not a superuser"
            size_max = count_max * SCHEDULES_SIZE_PER_THOUSAND // 1000
            if counts[whose] and count + self._reserved_counts[whose] > count_max:
                raise TooManySchedules(f"{count_max} schedules{of_owner}", setting)
            if sizes[whose] and size + self._reserved_sizes[whose] > size_max:
                raise TooManySchedules(f"{size_max / MIB:g} MiB for the schedules{of_owner}", setting)

        config = self._logs.topics.config
        try:
            if self._services.owners.is_restricted(owner):
                owner_max = config.schedules_per_owner_max
                check(owner, table.owner_counts[owner], table.owner_sizes[owner], owner_max, "schedules_per_owner_max")
            check(None, table.count, table.size, config.schedules_max, "schedules_max")
            yield
        except TooManySchedules as error:
            self._report_refusal(definition, error)
            raise
        finally:
            self._reserved_counts -= counts
            self._reserved_sizes -= sizes

    def _report_refusal(self, definition: Definition, error: TooManySchedules) -> None:
        """A worker goes on without the schedule of a periodic task, so an operator has to hear of it."""
        if definition.uuid_key is None:
            return
        clock = self._services.clock
        end_s = clock.monotonic() + _REFUSAL_SHOWN_S
        message = f"the schedule {definition.name} of topic {definition.topic} was refused: {error}"
        problems = self._store.metrics.problems
        problems.report(ProblemKind.SCHEDULE, message, SCHEDULES_TOPIC, lasts=lambda: clock.monotonic() < end_s)

    # -- deleting ----------------------------------------------------------------------------------------------------

    async def delete(self, topic: str, name: str) -> None:
        """Delete a schedule. Durability: as an append. Raises: UnknownSchedule, RetriableError, Unavailable."""
        if not await self._exists() or not await self._delete(topic, name):
            raise UnknownSchedule(topic, name)

    async def forget_topic(self, topic: str) -> None:
        """Delete the schedules of a topic that was deleted. Raises: RetriableError, Unavailable."""
        if count := await self._delete(topic, None):
            _log.warning("deleted the schedules of a deleted topic", extra={"topic": topic, "count": count})

    @routed("schedules.delete", once=True, key=_only_partition)
    async def _delete(self, topic: str, name: str | None) -> int:
        """Delete one schedule, or without a name all whose topic is gone. Returns their number."""
        scheduler = await self.coordinators.wait_for(0)
        table = scheduler.table
        if name is None and topic in table.topics:
            await self._logs.topics.refresh()

        async def change() -> int:
            entries = table.topics.get(topic, {})
            if name is None:
                names = [one for one, it in entries.items() if not has_topic(self._logs, topic, it.definition.topic_id)]
            elif name in entries:
                names = [name]
            else:
                table.check_complete()
                names = []
            if names:
                await table.write([Deleted(topic, names)])
                if topic not in table.topics:
                    scheduler.forget_topic(topic)
                scheduler.plan([])
            return len(names)

        return await table.in_order(topic, change)

    # -- running -----------------------------------------------------------------------------------------------------

    async def message_now(self, topic: str, name: str) -> Content:
        """The message that a tick would have now. Raises: UnknownSchedule, RetriableError, Unavailable."""
        definition = await self._definition(topic, name) if await self._exists() else None
        if definition is None or not has_topic(self._logs, topic, definition.topic_id):
            raise UnknownSchedule(topic, name)
        if definition.uuid_key is not None:  # two runs in one millisecond are still two jobs
            definition = replace(definition, uuid_key=new_uuid_key(definition.value))
        message = message_of(definition, self._services.clock.now_ms())
        return replace(message, headers=as_copy(message.headers))

    @routed("schedules.definition", key=_only_partition)
    async def _definition(self, topic: str, name: str) -> Definition | None:
        table = (await self.coordinators.wait_for(0)).table
        table.check_complete()
        entry = table.get(topic, name)
        return None if entry is None else entry.definition

    # -- listing -----------------------------------------------------------------------------------------------------

    @routed("schedules.version")
    async def version(self, partition: int) -> int:
        """A number that changes when a schedule is set or deleted, or the table is loaded again, but not with a tick.

        Raises: RetriableError, Unavailable.
        """
        return (await self.coordinators.wait_for(partition)).table.version

    async def topics(self) -> list[str]:
        """The names of the topics that have schedules, sorted. Raises: RetriableError, Unavailable."""
        return await self._topics(0) if await self._exists() else []

    @routed("schedules.topics")
    async def _topics(self, partition: int) -> list[str]:
        table = (await self.coordinators.wait_for(partition)).table
        table.check_complete()
        return sorted(table.topics)

    @routed("schedules.page", key=_only_partition)
    async def page(
        self, topics: list[str], after: tuple[str, str], limit: int, with_messages: frozenset[str] = frozenset()
    ) -> list[ScheduleAnswer]:
        """Up to `limit` schedules of some of the `topics()`, in the order of topic and name, that come `after` one.

        Those of the topics in `with_messages` include their messages.
        """
        scheduler = await self.coordinators.wait_for(0)
        scheduler.table.check_complete()
        found: list[ScheduleAnswer] = []
        async for topic in in_turns([one for one in topics if one >= after[0]]):
            entries = scheduler.table.topics.get(topic, {})
            names = sorted([name for name in entries if (topic, name) > after])[: limit - len(found)]
            answers = _answers(scheduler, topic, [entries[name] for name in names])
            if topic in with_messages:
                announced = self._services.secret_parameters(topic)
                answers = [replace(one, message=_message(entries[one.name].definition, announced)) for one in answers]
            found += answers
            if len(found) == limit:
                break
        return found

    async def tasks_in(self, topics: list[str]) -> list[ScheduledTask]:
        """The tasks that the schedules of these topics call.

        Raises: RetriableError, Unavailable.
        """
        return await self._tasks_in(topics) if await self._exists() else []

    @routed("schedules.tasks", key=_only_partition)
    async def _tasks_in(self, topics: list[str]) -> list[ScheduledTask]:
        table = (await self.coordinators.wait_for(0)).table
        found: dict[ScheduledTask, None] = {}
        for topic in topics:
            async for name, entry in in_turns(list(table.topics.get(topic, {}).items()), _TURN_COUNT):
                if (task := task_in(entry.definition.value)) is not None:
                    found[ScheduledTask(topic, task, is_declared=name == TASK_SCHEDULE_PREFIX + task)] = None
        return list(found)

    async def counts_here(self) -> list[TopicCounts]:
        """The counts of each topic with schedules, if this broker leads the table."""
        counts = []
        for scheduler in self.coordinators.all().values():
            async for topic, by_name in in_turns(list(scheduler.table.topics.items())):
                entries, problem_count = list(by_name.values()), 0
                async for start in in_turns(range(0, len(entries), _TURN_COUNT), 1):
                    problem_count += sum(map(bool, scheduler.problems_of(topic, entries[start : start + _TURN_COUNT])))
                counts.append(TopicCounts(topic, len(entries), problem_count, scheduler.tick_counts[topic]))
        return counts


def _answers(scheduler: Scheduler, topic: str, entries: list[Entry]) -> list[ScheduleAnswer]:
    return [_answer(*pair) for pair in zip(entries, scheduler.problems_of(topic, entries), strict=True)]


def _answer(entry: Entry, problem: str | None) -> ScheduleAnswer:
    definition, timing = entry.definition, entry.definition.timing
    return ScheduleAnswer(
        topic=definition.topic,
        name=definition.name,
        cron=timing.expression if isinstance(timing, Cron) else None,
        timezone=timing.timezone if isinstance(timing, Cron) else None,
        every_ms=None if isinstance(timing, Cron) else timing.every_ms,
        next_tick_ms=entry.next_ms,
        last_tick_ms=entry.last_ms,
        owner=definition.owner.principal,
        problem=problem,
    )


def _message(definition: Definition, announced: SecretParameters) -> ScheduleMessage:
    shown = masked(BatchRecord(0, 0, definition.key, definition.value, definition.headers), announced)
    headers = [HeaderAnswer(name, field_of(value)) for name, value in shown.headers]
    return ScheduleMessage(field_of(shown.key), field_of(shown.value), headers)
