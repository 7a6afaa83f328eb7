"""The operator, who retries, cancels, pauses and purges as the guides say."""

import asyncio
from collections.abc import Awaitable, Iterable
from math import inf
from random import Random

from tests.simulation.product.jobs.application import GROUP, LIMIT, Process, topic_of
from tests.simulation.product.jobs.history import History, Job, Operation, Override, Period
from tests.simulation.product.jobs.program import KEY_INTERVAL_S, LIMIT_PLACES, TASKS, Step

import logmq

_UNKNOWN_OUTCOMES = (logmq.OutcomeUnknown, logmq.TimedOut)
_ERASURE_S = 150


class Operator:
    def __init__(self, process: Process, history: History, random: Random) -> None:
        self.party, self._mq, self._tasks = process
        self._history = history
        self._random = random

    async def do(self, step: Step) -> None:
        await getattr(self, "_" + step.action.replace(" ", "_"))(step.seconds)

    async def react_to_failure(self, job: Job) -> None:
        """A script that retries or cancels a job a moment after its failure."""
        await asyncio.sleep(self._random.uniform(0.02, 0.3))
        queue = self._queue(job.call.queue)
        if job.uuid and self._random.random() < 0.5:
            await self._make_ready("retry", job)
        elif job.uuid:
            await self._change("cancel", job, queue.cancel(job.uuid))

    async def queues(self) -> dict[str, logmq.QueueInfo]:
        return {name: await self._queue(name).info() for name in self._history.settings.queues}

    async def note_letters(self) -> None:
        """Compare the dead letters of each idle queue with its failed jobs, until they agree or the time is up."""
        for name, info in (await self.queues()).items():
            if info.ready + info.delayed + info.waiting + info.running:
                continue
            for _ in range(_ERASURE_S // 10):
                failed = {job.id for job in await self._queue(name).list_jobs("failed")}
                self._history.letters[name] = failed, await self._jobs_with_letters(name)
                if self._history.letters[name][1] == failed:
                    break
                await asyncio.sleep(10)

    async def _jobs_with_letters(self, queue: str) -> set[str]:
        topic = f"dlq.{topic_of(queue)}.{GROUP}"
        if topic not in await self._mq.topics():
            return set()
        letters = [letter.headers async for letter in self._mq.topic(topic).read()]
        return {f"{one['__dlq.errors.partition']}-{one['__dlq.errors.offset']}" for one in letters}

    async def _retry(self, _seconds: float) -> None:
        """Retry the failed jobs one by one, parents first. Sometimes the operator lets each parent run first."""
        pause_s = self._random.choice([0, 0, 2])
        for job in await self._find("failed"):
            await self._make_ready("retry", job)
            await asyncio.sleep(pause_s)

    async def _override(self, seconds: float) -> None:
        """Give the shared limit fewer places, more places or a rate for a while."""
        history = self._history
        places, rate = self._random.choice([(1, None), (LIMIT_PLACES + 1, None), (None, 1 / KEY_INTERVAL_S)])
        override = Override(places, rate, Period("override", LIMIT, history.now_s()), Period("override", LIMIT, inf))
        history.overrides.append(override)
        await self._mq.override_limit(LIMIT, max_in_progress=places, rate=rate)
        override.certain.began_s = history.now_s()
        history.note(f"the limit is overridden with {places} places and the rate {rate}")

        await asyncio.sleep(seconds)
        override.certain.ended_s = history.now_s()
        await self._mq.override_limit(LIMIT)
        override.possible.ended_s = history.now_s()
        history.note("the override is cleared")

    async def _retry_task(self, _seconds: float) -> None:
        task = self._choose_task()
        await self._change_many("retry", f"the task {task}", self._mq.retry_jobs(task), task=task)

    async def _hurry(self, _seconds: float) -> None:
        if jobs := await self._find("delayed", "waiting"):
            await self._make_ready("hurry", self._random.choice(jobs))

    async def _make_ready(self, kind: str, job: Job) -> None:
        """Name the job by a call that is known to be merged into it, if there is one."""
        history = self._history
        alike = _having(history.jobs, {"task": job.call.task, "unique": job.call.unique}) if job.call.unique else []
        named = next((one for one in alike if any(answer.original is job for answer in one.answers)), job)
        began_s = history.now_s()
        await self._change(kind, job, self._queue(named.call.queue).retry(named.uuid))
        await self._note_on_original(kind, job, began_s)

    async def _note_on_original(self, kind: str, job: Job, began_s: float) -> None:
        """If a job may have been merged, the request that has just ended may have reached its original."""
        history = self._history
        operation = Operation(kind, began_s, history.now_s(), is_certain=False)
        if job.call.unique and await self._may_be_merged(job):
            for other in _having(history.jobs, {"task": job.call.task, "unique": job.call.unique}):
                other.operations.append(operation)

    async def _may_be_merged(self, job: Job) -> bool:
        try:
            found = await self._queue(job.call.queue).job(job.uuid)
        except logmq.UnknownJob, logmq.TimedOut:
            return True
        return found.ended is not None and found.ended.outcome == "duplicate"

    async def _cancel(self, _seconds: float) -> None:
        if jobs := [job for job in self._history.jobs if job.uuid]:
            job = self._random.choice(jobs[-6:])
            by_task = self._random.random() < 0.5
            queue, task = self._queue(job.call.queue), self._tasks[job.call.task]
            began_s = self._history.now_s()
            await self._change("cancel", job, task.job(job.uuid).cancel() if by_task else queue.cancel(job.uuid))
            if by_task:
                await self._note_on_original("cancel", job, began_s)

    async def _cancel_last(self, _seconds: float) -> None:
        """For scenarios. It goes through the queue, which also cancels a job that has failed."""
        job = self._history.jobs[-1]
        await self._change("cancel", job, self._queue(job.call.queue).cancel(job.uuid))

    async def _cancel_task(self, _seconds: float) -> None:
        task = self._choose_task()
        states = self._random.sample(["ready", "delayed", "waiting", "running", "failed"], 2)
        await self._change_many("cancel", f"{states} of {task}", self._mq.cancel_jobs(task, *states), task=task)

    async def _purge(self, _seconds: float) -> None:
        queue = self._random.choice(self._history.settings.queues)
        await self._change_many("purge", f"the queue {queue}", self._queue(queue).cancel_all(), queue=queue)

    async def _pause(self, seconds: float) -> None:
        history = self._history
        queue = self._random.choice(history.settings.queues)
        history.pauses.append(pause := Period("pause", queue, history.now_s()))
        await self._queue(queue).pause()
        history.stills.append(still := Period("pause", queue, history.now_s()))
        history.note(f"the operator has paused {queue}")

        await asyncio.sleep(seconds)
        history.note(f"the operator resumes {queue}")
        still.ended_s = history.now_s()
        await self._queue(queue).resume()
        pause.ended_s = history.now_s()

    def _choose_task(self) -> str:
        return self._random.choice([job.call.task for job in self._history.jobs] or TASKS)

    def _queue(self, name: str) -> logmq.AsyncQueue:
        return self._mq.queue(GROUP, topic_of(name))

    async def _find(self, *states: str) -> list[Job]:
        queues = map(self._queue, self._history.settings.queues)
        listed = [one for queue in queues for state in states for one in await queue.list_jobs(state)]
        return [job for job in self._history.jobs if job.uuid in {one.uuid for one in listed}]

    async def _change(self, kind: str, job: Job, change: Awaitable[int]) -> None:
        history, began_s = self._history, self._history.now_s()
        try:
            has_changed = await change
        except (logmq.JobFinished, logmq.WrongJobState, logmq.UnknownJob) as refusal:
            history.note(f"the operator cannot {kind} {job}: {refusal}", job)
            return
        except _UNKNOWN_OUTCOMES:
            history.note(f"the operator does not learn whether it could {kind} {job}", job)
            job.operations.append(Operation(kind, began_s, history.now_s(), is_certain=False))
            return

        if has_changed:
            job.operations.append(Operation(kind, began_s, history.now_s(), is_certain=True))
        if has_changed and kind == "cancel":
            history.answer(job, "cancel", began_s, "cancelled")
        history.note(f"the operator asked at {began_s % 86_400:.3f} to {kind} {job}: {has_changed}", job)

    async def _change_many(self, kind: str, what: str, change: Awaitable[int], **shared: str) -> None:
        """It may have changed any job whose call has the `shared` values."""
        history, began_s = self._history, self._history.now_s()
        try:
            count = await change
        except _UNKNOWN_OUTCOMES:
            count = "an unknown number of"
        history.note(f"the operator asked at {began_s % 86_400:.3f} to {kind} {what}: {count} jobs")
        for job in _having(history.jobs, shared) if count else ():
            job.operations.append(Operation(kind, began_s, history.now_s(), is_certain=False))


def _having(jobs: Iterable[Job], values: dict[str, str]) -> list[Job]:
    return [job for job in jobs if all(getattr(job.call, name) == value for name, value in values.items())]
