"""The slots of `logmq work`, each of which runs a command."""

import asyncio
from functools import partial
from math import inf

from logmq.api.jobs.asynchronous import AsyncJob
from logmq.api.jobs.attempt import Attempt
from logmq.api.waiting import resolve
from logmq.api.worker.commands import Interruption
from logmq.api.worker.options import WorkOptions
from logmq.api.worker.rules import JobRules
from logmq.api.worker.slots.contract import SlotOwner, Slots
from logmq.cli.output.standard_output import is_output_closed
from logmq.cli.working.job_attempts import JobAttempts, say
from logmq.client.errors import TimedOut
from logmq.errors import JobFinished, LockLost, UnknownJob
from logmq.runtime.background import Tasks
from logmq.wire.jobs import Outcome

_WATCH_INTERVAL_S = 0.2


class CommandSlots(Slots):
    """A job keeps its slot until its command has ended, so that attempts do not overlap. Not thread-safe."""

    clean_up_s = inf
    release_s = inf

    def __init__(self, attempts: JobAttempts, options: WorkOptions, owner: SlotOwner) -> None:
        super().__init__()
        self._attempts = attempts
        self._options = options
        self._owner = owner
        self._tasks = Tasks()
        self._stops: dict[Attempt, asyncio.Future[None]] = {}
        """For each running job, the future that stops its command."""

    def start(self, attempt: Attempt, rules: JobRules) -> None:
        """Run the command in a new task. Starting many commands takes a while, which does not count as their time."""
        self._owner.on_timed(attempt, is_timed=False)
        self._stops[attempt] = asyncio.get_running_loop().create_future()
        self._tasks.start(self._work_on(attempt))

    def interrupt(self, attempt: Attempt, interruption: Interruption) -> None:
        """Stop the job's command."""
        self.abandon(attempt)

    def abandon(self, attempt: Attempt) -> None:
        """Stop the job's command."""
        resolve(self._stops[attempt])

    async def watch(self) -> None:
        """Stop the worker when its output is closed, and a command whose job another worker may get."""
        while True:
            self._check_output()
            for attempt, stop in self._stops.items():
                if attempt.error is not None:
                    resolve(stop)
            await asyncio.sleep(_WATCH_INTERVAL_S)

    def _check_output(self) -> None:
        if not self._owner.is_stopping() and is_output_closed():
            self._owner.fail(BrokenPipeError())

    async def _work_on(self, attempt: Attempt) -> None:
        owner = self._owner
        job = owner.handles[attempt.group].job(AsyncJob, attempt, self._options.codecs[attempt.topic])
        try:
            self._check_output()
            if job is not None and not owner.is_stopping():
                await self._attempts.run(
                    job, owner, self._stops[attempt], partial(owner.on_timed, attempt, is_timed=True)
                )
        except (LockLost, JobFinished, UnknownJob, TimedOut) as error:
            say(str(error))
        except Exception as error:
            owner.fail(error)
        finally:
            del self._stops[attempt]
            owner.on_ended(attempt.decide(Outcome.RETURN))  # unless it has an outcome
