"""The producers, workers and administrator of one queue. They outlive their brokers, and write a history."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from random import Random

from tests.faults.job_history import Ending, Handout, JobHistory

from logmq.broker.broker import BrokerCore
from logmq.broker.consuming.reading import find_records
from logmq.broker.producing import contents
from logmq.broker.producing.contents import Content
from logmq.broker.queues.core.demand import Demand
from logmq.broker.transactions.atomic_writes import parts_of
from logmq.errors import JobFinished, LockLost, LogMQError, UnknownJob, UnknownTopic
from logmq.model import Format, TopicPartition
from logmq.records.job_headers import DEDUP_ID, DUE, PRIORITY
from logmq.storage.calls import all_stored
from logmq.storage.waiters import set_outcome
from logmq.wire.job_state import states_from_wire
from logmq.wire.jobs import Ack, JobReceipt, JobState, Outcome, Taken, TakeRequest

GROUP, TOPIC, DEAD = "workers", "jobs", "dlq.jobs.workers"
PARTITION_COUNT = 3
LOCK_S = 3.0
STREAMING = {"worker-3", "worker-4"}
"""These workers wait as streams do, and their acknowledgements wait for commits to share."""
ACTIONS = {"done": 60, "retry": 15, "reject": 10, "return": 4, "extend": 4, "die": 4, "stall": 1}
"""What a worker does with a job, and how often."""


class SteppingClock:
    """A time that goes on from one event loop to the next, and a date that can be set."""

    def __init__(self) -> None:
        self.start_s = 0.0
        self.wrong_by_ms = 0
        self.latest_ms = 0

    def monotonic(self) -> float:
        return self.start_s + asyncio.get_running_loop().time()

    def now_ms(self) -> int:
        now_ms = 1_800_000_000_000 + int(self.monotonic() * 1000) + self.wrong_by_ms
        self.latest_ms = max(self.latest_ms, now_ms)
        return now_ms


@dataclass(frozen=True)
class Plan:
    """What kind of queue a campaign has."""

    kind: str
    is_ordered: bool
    running_max: int | None
    """The jobs of a queue with such a limit also have priorities."""
    has_backlog: bool = False
    """Whether jobs come faster than they are done, in batches that mostly have a single priority."""

    @classmethod
    def of(cls, random: Random, has_backlog: bool) -> Plan:
        if has_backlog:
            return cls(random.choice(["batch", "compacted"]), random.random() < 0.15, 3, has_backlog)
        kind = random.choice(["plain", "batch", "batch", "compacted"])
        return cls(kind, kind != "plain" and random.random() < 0.4, random.choice([None, None, 3]))


@asynccontextmanager
async def attempt() -> AsyncIterator[None]:
    """A request that may fail or get no answer."""
    try:
        async with asyncio.timeout(4):
            yield
    except LogMQError, TimeoutError:
        await asyncio.sleep(0.1)


class StreamDemand(Demand):
    """As a stream of jobs, without its connection."""

    def __init__(self, request: TakeRequest, on_jobs: Callable[[Taken], None]) -> None:
        super().__init__(request)
        self._on_jobs = on_jobs

    def receive(self, taken: Taken) -> None:
        self._on_jobs(taken)
        self.set_credit(self.credit - len(taken.offsets))


class Clients:
    death_weight = ACTIONS["die"]

    def __init__(
        self, random: Random, clock: SteppingClock, choose: Callable[[], BrokerCore], has_backlog: bool
    ) -> None:
        self.plan = Plan.of(random, has_backlog)
        self.history = JobHistory(self.plan.running_max)
        self.is_calm = False
        """Whether the clients only finish what is left."""
        self._random = random
        self._clock = clock
        self._choose = choose
        self._count = 0
        self._due_ms: dict[bytes, int] = {}
        self._in_hand: dict[str, list[tuple[JobReceipt, Handout]]] = {}
        """The jobs that each worker has yet to acknowledge."""

    async def prepare(self) -> None:
        broker, plan = self._choose(), self.plan
        overrides = {"retention.ms": "2s", "segment.ms": "1s"}
        if plan.kind == "compacted":
            overrides |= {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"}
        format = Format.PLAIN if plan.kind == "plain" else Format.BATCH
        await broker.topics.create(TOPIC, format=format, partition_count=PARTITION_COUNT, overrides=overrides)
        settings = {
            "share.auto.offset.reset": "latest",  # so that a queue that starts again as a new one skips jobs
            "share.record.lock.duration.ms": f"{LOCK_S}s",
            "share.delivery.count.limit": "4",
            "queue.backoff.ms": "200ms",
            "queue.deduplication.window.ms": "30d",
            "queue.key.order": str(plan.is_ordered),
            "queue.max.in.progress": str(plan.running_max),
        }
        await broker.groups.settings.alter(GROUP, settings)
        await broker.queues.open(GROUP, TOPIC)
        await asyncio.sleep(1)

    def start(self) -> list[asyncio.Task[None]]:
        producers = [self._produce(index) for index in range(PARTITION_COUNT)]
        workers = [self._work(f"worker-{number}") for number in range(5)]
        return [asyncio.ensure_future(one) for one in (*producers, *workers, self._administer())]

    # -- producers ---------------------------------------------------------------------------------------------------

    async def _produce(self, index: int) -> None:
        partition, random = TopicPartition(TOPIC, index), self._random
        while not self.is_calm:
            is_slow = (self.plan.is_ordered or self.plan.running_max) and not self.plan.has_backlog
            await asyncio.sleep(random.uniform(0, 1.0 if is_slow else 0.4))
            given = [self._new_job(index) for _ in range(random.choice([1, 1, 4]))]
            async with attempt():
                if self.plan.kind != "plain" and random.random() < 0.05:
                    await self._abort(partition, given)
                    continue
                await self._store(partition, given)
                self.history.sent += [one.value for one in given]
                for one in given if self.plan.is_ordered else ():
                    self.history.by_key[one.key].append(one.value)
                for one in [one for one in given if DEDUP_ID in dict(one.headers)]:
                    self.history.forbidden.add(one.value + b" again")
                    await self._store(partition, [Content(one.value + b" again", one.key, one.headers)])

    def _new_job(self, index: int) -> Content:
        self._count += 1
        value, random, headers = b"job %d" % self._count, self._random, []
        if self.plan.kind == "plain":
            return Content(value)
        if random.random() < 0.2:
            self._due_ms[value] = self._clock.now_ms() + random.randrange(8000)
            headers.append((DUE, b"%d" % self._due_ms[value]))
        if random.random() < 0.2:
            headers.append((DEDUP_ID, value))
        if self.plan.has_backlog:
            headers.append((PRIORITY, b"%d" % (self._count // 8 % 5 - 2)))
        elif self.plan.running_max is not None and self._count % 3:
            headers.append((PRIORITY, b"%d" % (self._count % 5 - 2)))
        return Content(value, b"%d/%d" % (index, random.randrange(6)), tuple(headers))

    async def _store(self, partition: TopicPartition, given: list[Content]) -> None:
        broker = self._choose()
        append = contents.append_of(await broker.topics.find(TOPIC), partition, given, self._clock.now_ms())
        all_stored(await broker.records.append([append]))

    async def _abort(self, partition: TopicPartition, given: list[Content]) -> None:
        self.history.forbidden.update(one.value for one in given)
        broker, id = self._choose(), f"producer-{partition.index}"
        append = contents.append_of(await broker.topics.find(TOPIC), partition, given, self._clock.now_ms())
        await broker.transactions.coordinators.open()
        producer = await broker.transactions.begin(id, 3000)
        last = await broker.transactions.take_part(id, producer, [partition], adds=True)
        all_stored(await broker.records.append(parts_of(append, producer, last)))
        await broker.transactions.end(id, producer, commit=False)

    # -- workers -----------------------------------------------------------------------------------------------------

    async def _work(self, name: str) -> None:
        random, broker, in_hand = self._random, self._choose(), self._in_hand.setdefault(name, [])
        while True:
            if self.is_calm or random.random() < 0.3:  # otherwise it stays with its broker, even if that was replaced
                broker = self._choose()
            async with attempt():
                if not in_hand:
                    await (self._stand if name in STREAMING else self._take)(broker, name)
                while in_hand:
                    await self._handle(self._choose(), name, *in_hand.pop())

    async def _take(self, broker: BrokerCore, name: str) -> None:
        asked_s = self._clock.monotonic()
        count = self._random.choice([1, 3, 8])
        sharing = [f"{name}/{number}" for number in range(count)] if self._random.random() < 0.3 else []
        response = await broker.queues.workers.take(
            GROUP, TakeRequest({TOPIC: None}, name, count, 500, workers=sharing)
        )
        for taken in response:
            self._receive(name, asked_s, taken)

    async def _stand(self, broker: BrokerCore, name: str) -> None:
        """Take what is ready, or else receive new jobs for a while. A crash may end that with credit left."""
        request = TakeRequest({TOPIC: None}, name, 4)
        receive = partial(self._receive, name, self._clock.monotonic())
        for taken in await broker.queues.workers.take(GROUP, request):
            receive(taken)
        if not self._in_hand[name]:
            with suppress(TimeoutError):
                async with asyncio.timeout(0.3):
                    await broker.queues.workers.wait_for_jobs(GROUP, StreamDemand(request, receive))

    def _receive(self, name: str, asked_s: float, taken: Taken) -> None:
        self._clock.now_ms()
        for offset, attempt, value in zip(taken.offsets, taken.attempts, taken.values(), strict=True):
            is_early = self._due_ms.get(value, 0) > self._clock.latest_ms
            handout = Handout(value, attempt, asked_s, self._clock.monotonic(), asked_s + LOCK_S, is_early)
            self.history.handouts.append(handout)
            self._in_hand[name].append((JobReceipt(taken.partition, offset, taken.token), handout))

    async def _handle(self, broker: BrokerCore, name: str, job: JobReceipt, handout: Handout) -> None:
        actions = ACTIONS | {"die": self.death_weight}
        (action,) = ["done"] if self.is_calm else self._random.choices(list(actions), list(actions.values()))
        await asyncio.sleep(LOCK_S + 0.5 if action == "stall" else self._random.uniform(0, 0.05))
        if action == "die":
            return
        if action == "extend":
            await self._acknowledge(broker, name, job, Outcome.EXTEND)
        handout.held_until_s = min(handout.held_until_s, self._clock.monotonic())
        if action in {"retry", "return"}:
            await self._acknowledge(broker, name, job, Outcome[action.upper()])
            return
        ending = Ending(
            handout.value, "reject" if action == "reject" else "done", handout.attempt, self._clock.monotonic()
        )
        self.history.endings.append(ending)
        try:
            await self._acknowledge(broker, name, job, Outcome[ending.kind.upper()])
        except LockLost, UnknownJob, JobFinished:
            self.history.endings.remove(ending)
        else:
            ending.confirmed_s = self._clock.monotonic()

    async def _acknowledge(self, broker: BrokerCore, name: str, job: JobReceipt, outcome: Outcome) -> None:
        partition, offset, token = job
        acks = [Ack(TOPIC, partition, [offset], outcome, token)]
        if name in STREAMING and broker.alone:
            answer = asyncio.get_running_loop().create_future()
            broker.queues.workers.acknowledge_here(
                GROUP, acks, [TOPIC], lambda it: set_outcome(answer, it, None), is_urgent=False
            )
            errors = await answer
            (error,) = [errors] if isinstance(errors, LogMQError) else errors
        else:
            (error,) = await broker.queues.workers.acknowledge(GROUP, name, acks)
        if error is not None:
            raise error

    # -- the administrator -------------------------------------------------------------------------------------------

    async def _administer(self) -> None:
        while not self.is_calm and not self.plan.is_ordered:  # both would change the order
            await asyncio.sleep(self._random.uniform(0, 1))
            async with attempt():
                queues, state = self._choose().queues, self._random.choice([JobState.FAILED, JobState.DELAYED])
                if jobs := await jobs_held_as(queues, TOPIC, state):
                    job = self._random.choice(jobs)
                    if state is JobState.FAILED:
                        self.history.sent_back[job.record.value].append(self._clock.monotonic())
                        await queues.retry(GROUP, TOPIC, [job.id], states_from_wire([state]), is_out_of_order=True)
                        continue
                    ending = Ending(job.record.value, "cancel", float("inf"), self._clock.monotonic())
                    self.history.endings.append(ending)
                    await queues.cancel(GROUP, TOPIC, [job.id], states_from_wire([state]))
                    ending.confirmed_s = self._clock.monotonic()

    async def finish(self) -> None:
        """Wait until the workers have emptied the queue, and read the dead letters."""
        self.is_calm, quiet_count = True, 0
        for _ in range(600):
            await asyncio.sleep(1)
            report = None
            async with attempt():
                (report,) = await self._choose().queues.reports(GROUP)
            is_quiet = report is not None and not (report.ready or report.delayed or report.running)
            if (quiet_count := quiet_count + 1 if is_quiet else 0) > 6:
                break
        else:
            raise AssertionError(f"the queue is stuck: {report}")
        with suppress(UnknownTopic):
            letters = await find_records(self._choose(), TopicPartition(DEAD, 0), 0, 1 << 30, 1 << 30)
            self.history.dead_letters = [letter.value for letter in letters.records]


async def jobs_held_as(queues, topic: str, held: JobState) -> list:
    """The first jobs with messages that the queue holds in this way, such as both the delayed and the waiting ones."""
    pages = [await queues.jobs(GROUP, topic, state) for state in sorted(states_from_wire([held]))]
    return sorted([job for page in pages for job in page if job.record is not None], key=lambda job: job.id)
