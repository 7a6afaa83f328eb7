"""Clients whose jobs run after each other, share keys and expire, in several queues and partitions."""

import asyncio
import json
from collections.abc import Callable
from random import Random
from uuid import UUID

from tests.simulation.queues.clients import GROUP, LOCK_S, TOPIC, SteppingClock, attempt, jobs_held_as
from tests.simulation.queues.graph_history import GraphHistory, GraphJob, Run

from logmq.broker.broker import BrokerCore
from logmq.broker.producing import contents
from logmq.broker.producing.contents import Content
from logmq.errors import LogMQError, UnknownJob
from logmq.model import Format, TopicPartition
from logmq.records.job_headers import AFTER, DUE, EVEN_IF_FAILED, EXCLUSIVE, EXPIRES, PRIORITY, UNIQUE
from logmq.storage.calls import all_stored
from logmq.wire.job_state import states_from_wire
from logmq.wire.jobs import Ack, JobId, JobState, Outcome, Taken, TakeRequest

_TOPICS = [TOPIC, "more-jobs"]
_PARTITION_COUNT = 2
_KEYS = [b"a", b"b", b"c"]
_ACTIONS = {"done": 72, "retry": 12, "reject": 6, "return": 5, "die": 5}


class GraphClients:
    """They take the place of `Clients` in a campaign."""

    def __init__(self, random: Random, clock: SteppingClock, choose: Callable[[], BrokerCore], _: bool) -> None:
        self.history = GraphHistory()
        self._random = random
        self._clock = clock
        self._choose = choose
        self._is_ordered = random.random() < 0.3
        self._is_calm = False

    async def prepare(self) -> None:
        broker = self._choose()
        settings = {
            "share.record.lock.duration.ms": f"{LOCK_S}s",
            "share.delivery.count.limit": "3",
            "queue.backoff.ms": "200ms",
            "queue.job.records": "true",
            "queue.key.order": str(self._is_ordered),
        }
        await broker.groups.settings.alter(GROUP, settings)
        for topic in _TOPICS:
            overrides = {"retention.ms": "2s", "segment.ms": "1s"}
            await broker.topics.create(
                topic, format=Format.BATCH, partition_count=_PARTITION_COUNT, overrides=overrides
            )
            await broker.queues.open(GROUP, topic)
        await asyncio.sleep(1)

    def start(self) -> list[asyncio.Task[None]]:
        workers = [self._work(f"worker-{number}") for number in range(4)]
        return [asyncio.ensure_future(one) for one in (self._produce(), self._produce(), *workers, self._administer())]

    # -- producers ---------------------------------------------------------------------------------------------------

    async def _produce(self) -> None:
        while not self._is_calm:
            async with attempt():
                await self._send([self._random_job() for _ in range(self._random.choice([1, 1, 3]))])
            await asyncio.sleep(self._random.uniform(0, 0.8))

    def _new_job(self) -> GraphJob:
        job = GraphJob(str(UUID(int=self._random.getrandbits(128), version=4)), self._clock.monotonic())
        self.history.jobs[job.uuid] = job
        return job

    def _random_job(self) -> GraphJob:
        random, job = self._random, self._new_job()
        if random.random() < 0.45:
            stored = [one for one in self.history.jobs.values() if one.is_stored]
            # In an ordered queue, a job could wait for a duplicate's original that is behind it.
            stored = [one for one in stored if not (self._is_ordered and one.unique)][-random.choice([4, 4, 100]) :]
            job.parents = random.sample(stored, min(len(stored), random.choice([1, 1, 2, 4])))
            job.even_if_failed = random.random() < 0.3
        if random.random() < 0.5:
            key = random.choice(_KEYS)
            job.unique, job.exclusive = random.choice([(key, key), (key, key), (key, None), (None, key), (None, key)])
        return job

    def _content(self, job: GraphJob) -> Content:
        random = self._random
        headers = {
            AFTER: ",".join(one.uuid for one in job.parents).encode(),
            EVEN_IF_FAILED: job.even_if_failed and b"true",
            UNIQUE: job.unique,
            EXCLUSIVE: job.exclusive,
            DUE: random.random() < 0.2 and b"%d" % (self._clock.now_ms() + random.randrange(3000)),
            EXPIRES: not self._is_calm and random.random() < 0.1 and b"%dms" % random.randrange(1, 2000),
            PRIORITY: random.random() < 0.2 and b"%d" % random.randint(-2, 2),
        }
        value = json.dumps({"task": "step", "id": job.uuid}).encode()
        return Content(value, b"%d" % random.randrange(3), tuple(one for one in headers.items() if one[1]))

    async def _send(self, jobs: list[GraphJob]) -> None:
        broker = self._choose()
        partition = TopicPartition(self._random.choice(_TOPICS), self._random.randrange(_PARTITION_COUNT))
        topic = await broker.topics.find(partition.topic)
        append = contents.append_of(topic, partition, list(map(self._content, jobs)), self._clock.now_ms())
        all_stored(await broker.records.append([append]))
        for job in jobs:
            job.is_stored = True

    # -- workers -----------------------------------------------------------------------------------------------------

    async def _work(self, name: str) -> None:
        broker = self._choose()
        while True:
            if self._is_calm or self._random.random() < 0.3:  # otherwise it stays, even if its broker was replaced
                broker = self._choose()
            async with attempt():
                asked_s = self._clock.monotonic()
                request = TakeRequest(dict.fromkeys(_TOPICS), name, self._random.choice([1, 3]), 500)
                runs = [
                    one
                    for taken in await broker.queues.workers.take(GROUP, request)
                    for one in self._runs(taken, asked_s)
                ]
                for one in runs:
                    await self._handle(*one)

    def _runs(self, taken: Taken, asked_s: float) -> list[tuple[Taken, int, GraphJob, Run]]:
        jobs = [self.history.jobs[json.loads(value)["id"]] for value in taken.values()]
        for job in jobs:
            job.runs.append(Run(asked_s, self._clock.monotonic(), asked_s + LOCK_S))
        return [(taken, offset, job, job.runs[-1]) for offset, job in zip(taken.offsets, jobs, strict=True)]

    async def _handle(self, taken: Taken, offset: int, job: GraphJob, run: Run) -> None:
        queues = self._choose().queues
        (action,) = ["done"] if self._is_calm else self._random.choices(list(_ACTIONS), list(_ACTIONS.values()))
        await asyncio.sleep(self._random.uniform(0, 0.2))
        if action == "die":
            return
        if job.parents:
            id = JobId(taken.partition, offset)
            run.parents = (await queues.parents(GROUP, taken.topic, id, 0, with_results=True)).parents

        run.held_until_s = min(run.held_until_s, self._clock.monotonic())
        result = job.result if action == "done" else None
        ack = Ack(taken.topic, taken.partition, [offset], Outcome[action.upper()], taken.token, json=result)
        if await queues.workers.acknowledge(GROUP, "", [ack]) == [None] and action == "done":
            job.done_s = self._clock.monotonic()

    # -- the administrator -------------------------------------------------------------------------------------------

    async def _administer(self) -> None:
        random = self._random
        while not self._is_calm:
            async with attempt():
                queues, topic, state = self._choose().queues, random.choice(_TOPICS), random.choice(list(JobState))
                if jobs := await jobs_held_as(queues, topic, state):
                    job = random.choice(jobs)
                    if state is JobState.FAILED or (state is JobState.DELAYED and random.random() < 0.6):
                        self.history.jobs[json.loads(job.record.value)["id"]].was_retried |= state is JobState.FAILED
                        await queues.retry(GROUP, topic, [job.id], states_from_wire([state]), is_out_of_order=True)
                    else:
                        await queues.cancel(GROUP, topic, [job.id], states_from_wire([state]))
            await asyncio.sleep(random.uniform(0, 0.5))

    async def finish(self) -> None:
        """Let the workers empty the queues, try every key once more, and look each job up."""
        self._is_calm = True
        await self._until_empty()
        probes = [self._new_job() for _ in _KEYS]
        for job, key in zip(probes, _KEYS, strict=True):
            job.unique = job.exclusive = key
        await self._send(probes)
        await self._until_empty()

        for job in self.history.jobs.values():
            queues = self._choose().queues
            try:
                job.final = await queues.job(GROUP, *await queues.locate(GROUP, _TOPICS, job.uuid))
            except UnknownJob:
                continue
        assert [job.outcome for job in probes] == ["done"] * len(probes)

    async def _until_empty(self) -> None:
        quiet_count = 0
        for _ in range(200):
            await asyncio.sleep(1)
            try:
                reports = await self._choose().queues.reports(GROUP)
            except LogMQError:
                continue
            quiet_count = 0 if any(one.ready or one.delayed or one.running for one in reports) else quiet_count + 1
            if quiet_count > 4:
                return
        raise AssertionError(f"the queues are stuck: {reports}")
