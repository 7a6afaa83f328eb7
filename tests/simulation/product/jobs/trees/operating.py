"""The operator, who watches, cancels and retries trees, and at the end asks about every single job."""

import asyncio
import json
from contextlib import suppress
from math import inf
from random import Random

from tests.simulation.product.jobs.application import GROUP, topic_of
from tests.simulation.product.jobs.history import Period
from tests.simulation.product.jobs.program import Step
from tests.simulation.product.jobs.trees.application import TreeApplication
from tests.simulation.product.jobs.trees.history import Job, Report, Request, Survey, Tree, TreeHistory
from tests.simulation.product.jobs.trees.program import Node

import logmq

_UNKNOWN_OUTCOMES = (logmq.OutcomeUnknown, logmq.TimedOut, logmq.SendError)


class Operator:
    def __init__(self, application: TreeApplication, history: TreeHistory, random: Random) -> None:
        self._process = application.process("operator")
        self.party, self.mq, _ = self._process
        self._application = application
        self._history = history
        self._random = random

    async def do(self, step: Step) -> None:
        self._history.announce("operation")
        await getattr(self, "_" + step.action.replace(" ", "_"))(step.seconds)

    def trees(self) -> list[Tree]:
        return [tree for tree in self._history.trees if tree.root.uuid]

    def _queue(self, name: str) -> logmq.AsyncQueue:
        return self.mq.queue(GROUP, topic_of(name))

    # -- asking --------------------------------------------------------------------------------------------------------

    async def ask(self, tree: Tree, way: str = "status") -> logmq.TreeStatus | None:
        """Call `status`, `wait` or `cancel`, and note the answer. Returns None if the tree is unknown."""
        history = self._history
        asked_s, status = history.now_s(), None
        with suppress(logmq.UnknownJob):
            status = await getattr(self.mq.tree(tree.root.uuid), way)()
        if way != "status" or not tree.reports or tree.reports[-1].status != status:
            history.note(f"{way} of {tree}, asked at {asked_s:.3f}: {_in_words(status)}", tree.root)
        tree.reports.append(Report(asked_s, history.now_s(), status))
        return status

    async def wait_for(self, tree: Tree) -> None:
        await self.ask(tree, "wait")
        tree.waited_s = self._history.now_s()

    async def watch(self, tree: Tree) -> None:
        """Ask as a page with a progress bar does, and more rarely as the tree gets older."""
        while True:
            age_s = self._history.now_s() - tree.root.sent_s
            await asyncio.sleep(self._random.uniform(0, 0.5 + age_s / 5))
            await self.ask(tree)

    async def unfinished_count(self) -> int:
        queues = [await self._queue(name).info() for name in self._history.settings.queues]
        return sum(one.ready + one.delayed + one.waiting + one.running for one in queues)

    async def survey(self) -> None:
        """Ask about each message of the topics by its place, which needs nothing that belongs to trees."""
        history = self._history
        states: dict[Job, list[str]] = {}
        for name in history.settings.queues:
            partitions = (await self.mq.describe_topic(topic_of(name))).partitions
            ids = [f"{index}-{offset}" for index, one in enumerate(partitions) for offset in range(one.end_offset)]
            for id in ids:
                found = await self._queue(name).job(id)
                job = self._job_of(found)
                states.setdefault(job, []).append(found.state)
                history.note(f"survey: {job} is {found.state}, {found.error or found.wait_reason}"[:200], job)
        statuses = {tree: await self.ask(tree) for tree in self.trees()}
        history.surveys.append(Survey(history.now_s(), states, statuses))

    def _job_of(self, found: logmq.JobInfo) -> Job:
        """Recognize a job by its message, or else by its record. A job that an outbox has sent twice has one uuid."""
        if found.message is not None:
            return self._history.jobs[json.loads(found.message.value)["args"][0]]
        assert found.ended is not None, f"job {found.id} has neither a message nor a record"
        return self._history.jobs_by_uuid[found.uuid or found.ended.duplicate_of]

    # -- changing ------------------------------------------------------------------------------------------------------

    async def _cancel_tree(self, _seconds: float) -> None:
        if not (trees := self.trees()):
            return
        tree, began_s, status = self._random.choice(trees), self._history.now_s(), None
        with suppress(*_UNKNOWN_OUTCOMES):
            status = await self.ask(tree, "cancel")
        tree.cancellations.append(Request(began_s, self._history.now_s(), status and status.state))

    async def _retry_trees(self, _seconds: float) -> None:
        history = self._history
        for tree in self.trees():
            began_s, count = history.now_s(), None
            with suppress(logmq.RequestError, *_UNKNOWN_OUTCOMES):  # the tree is cancelled, or was lost
                count = await self.mq.tree(tree.root.uuid).retry()
            tree.retries.append(Request(began_s, history.now_s(), count))
            history.note(f"retry of {tree}, asked at {began_s:.3f}: {count}", tree.root)

    async def retry_cancelled_members(self) -> None:
        """Retry the failed members of the trees that the last survey has found cancelled: singly, and by a filter."""
        survey = self._history.surveys[-1]
        for tree, status in survey.statuses.items():
            if status is None or status.state != "cancelled" or not status.failed:
                continue
            for job in [job for job in tree.members if job.uuid and "failed" in survey.states.get(job, ())]:
                with suppress(logmq.RequestError, *_UNKNOWN_OUTCOMES):
                    tree.retried_member_count += await self._queue(job.call.queue).retry(job.uuid)
            with suppress(*_UNKNOWN_OUTCOMES):
                tree.retried_member_count += await self.mq.retry_jobs(tree=tree.root.uuid)
            self._history.note(f"the operator has retried {tree.retried_member_count} members of {tree}", tree.root)

    async def _add_member(self, seconds: float) -> None:
        """A producer that is no member names the tree, which may have ended already."""
        if trees := self.trees():
            tree = self._random.choice(trees)
            call = Node(self._random.choice(self._history.settings.queues), duration_s=seconds / 4)
            with suppress(*_UNKNOWN_OUTCOMES):
                await self._application.enqueue(
                    self._process, [self._application.new_job(call, tree)], tree=tree.root.uuid
                )

    async def _cancel_member(self, _seconds: float) -> None:
        history = self._history
        if members := [job for job in history.jobs if job.tree and job.uuid]:
            job = self._random.choice(members[-5:])
            job.cancellations.append(period := Period("cancel", job.call.queue, history.now_s()))
            history.note(f"the operator cancels {job}", job)
            with suppress(logmq.JobFinished, logmq.WrongJobState, logmq.UnknownJob, *_UNKNOWN_OUTCOMES):
                await self._queue(job.call.queue).cancel(job.uuid)
            period.ended_s = history.now_s()

    async def _purge(self, _seconds: float) -> None:
        history = self._history
        period = Period("purge", self._random.choice(history.settings.queues), history.now_s())
        with suppress(*_UNKNOWN_OUTCOMES):
            await self._queue(period.subject).cancel_all()
        period.ended_s = history.now_s()
        history.note(f"the operator has purged {period.subject}, asked at {period.began_s:.3f}")
        for job in history.jobs:
            if job.call.queue == period.subject:
                job.cancellations.append(period)

    async def _pause(self, seconds: float) -> None:
        await self.pause(self._random.choice(self._history.settings.queues))
        await asyncio.sleep(seconds)
        await self.resume_all()

    async def pause(self, queue: str) -> None:
        self._history.pauses.append(Period("pause", queue, self._history.now_s()))
        self._history.note(f"the operator pauses {queue}")
        await self._queue(queue).pause()

    async def resume_all(self) -> None:
        """Also those queues that were resumed before, since a restore may have paused them again."""
        history = self._history
        for queue in dict.fromkeys(pause.subject for pause in history.pauses):
            await self._queue(queue).resume()
            history.note(f"the operator has resumed {queue}")
        for pause in history.pauses:
            if pause.ended_s == inf:
                pause.ended_s = history.now_s()


def _in_words(status: logmq.TreeStatus | None) -> str:
    if status is None:
        return "unknown"
    names = ("pending", "running", "done", "failed", "cancelled", "expired")
    counts = ", ".join(f"{getattr(status, name)} {name}" for name in names if getattr(status, name))
    return f"{status.state} ({counts})" + (f", waits for {status.waits_for}" if status.waits_for else "")
