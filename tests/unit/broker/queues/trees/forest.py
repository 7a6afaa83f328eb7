"""Trees on a rig: jobs are named by numbers, and a tree by the number of its root."""

import json
from collections.abc import Iterable
from typing import Any
from uuid import UUID

from tests.unit.broker.queues.rig import GROUP, TOPIC, Job, Rig, SingleRig

from logmq.wire.jobs import Ack, JobReport, Outcome
from logmq.wire.trees import TreeCounts, TreeReport

OTHER, LAST = "others", "last-steps"
ROOT, SECOND_ROOT, STEP = 1_000_001, 1_000_002, 999_999


def uuid(number: int) -> str:
    return str(UUID(int=number, version=4))


def call(number: int) -> bytes:
    return json.dumps({"task": "step", "id": uuid(number)}).encode()


def numbers(jobs: Iterable[Job]) -> list[int]:
    return [int(json.loads(job.value)["id"][-12:], 16) for job in jobs]


class Forest:
    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self._topics: dict[Job, str] = {}

    @classmethod
    async def on(cls, rig: Rig, **settings: Any) -> Forest:
        await rig.configure(**{"queue_job_records": True} | settings)
        for topic in (TOPIC, OTHER, LAST):
            await rig.create(topic, retention_ms="1s", segment_ms="1s")
            await rig.broker.queues.open(GROUP, topic)
        return cls(rig)

    async def add(self, *members: int, root: int = ROOT, **options: Any) -> None:
        await self.rig.send(*map(call, members), tree=uuid(root), **options)

    async def add_last_step(self, *parents: int, number: int = STEP, **options: Any) -> None:
        after = ",".join(map(uuid, parents or [ROOT]))
        await self.rig.send(call(number), **{"topic": LAST} | options, after=after)

    async def take(self, count: int = 1000, topic: str = TOPIC, **options: Any) -> list[Job]:
        wait_ms = 3000 if isinstance(self.rig, SingleRig) else 1500  # the peers of a cluster wait for 2 s
        jobs = await self.rig.take(count, topic=topic, wait_ms=wait_ms, **options)
        self._topics |= dict.fromkeys(jobs, topic)
        return jobs

    async def end(self, jobs: list[Job], outcome: Outcome = Outcome.DONE, **options: Any) -> None:
        assert jobs
        acks = [Ack(self._topics[job], 0, [job.id.offset], outcome, job.token, **options) for job in jobs]
        assert await self.rig.broker.queues.workers.acknowledge(GROUP, "w", acks) == [None] * len(acks)

    async def run(self, topic: str = TOPIC, outcome: Outcome = Outcome.DONE, **options: Any) -> list[int]:
        """End the jobs of a queue until none comes, and return their numbers."""
        ran = []
        while jobs := await self.take(topic=topic):
            ran += numbers(jobs)
            await self.end(jobs, outcome, **options)
        return ran

    async def report(self, root: int = ROOT, wait_ms: int = 0) -> TreeReport:
        return await self.rig.broker.queues.trees.report(GROUP, uuid(root), wait_ms)

    async def state(self, root: int = ROOT) -> tuple[str | None, TreeCounts]:
        report = await self.report(root, wait_ms=1000)
        return report.outcome, report.counts

    async def cancel(self, root: int = ROOT) -> TreeReport:
        return await self.rig.broker.queues.trees.cancel(GROUP, uuid(root))

    async def retry(self, root: int = ROOT) -> int:
        return await self.rig.broker.queues.trees.retry(GROUP, uuid(root))

    async def job(self, number: int) -> JobReport:
        queues = self.rig.broker.queues
        await queues.reports(GROUP)
        topic, id = await queues.locate(GROUP, [TOPIC, OTHER, LAST], uuid(number))
        return await queues.job(GROUP, topic, id)
