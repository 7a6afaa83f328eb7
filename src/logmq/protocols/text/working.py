"""The commands of a worker. This module is loaded with the first of them.

A TAKE has two steps. The first asks for the jobs that are ready and is never cancelled, so that a client that has
closed its sending side still gets them. If there are none, the second step waits, but only while the client can send.
"""

from __future__ import annotations

import asyncio
import logging
from base64 import b64encode
from collections.abc import Callable, Sequence
from typing import Any, TypeAlias

from logmq.broker.queues.jobs import JobId, Outcome, Receipt, TakenJob, TakeRequest
from logmq.errors import LogMQError
from logmq.limits import KIB
from logmq.protocols.jobs import ack_of, give_back, require_work, take_for
from logmq.protocols.text.answers import NONE, OK, UNEXPECTED, end, error_line, job_line
from logmq.protocols.text.context import TextContext
from logmq.protocols.text.output import TextOutput
from logmq.protocols.text.producing import Refusal
from logmq.protocols.text.requests import Cancel, Done, Extend, Reject, Request, Retry, Take

_log = logging.getLogger(__name__)

_Step: TypeAlias = "asyncio.Future[TakenJob | None] | asyncio.Task[list[TakenJob]]"


class PendingDone:
    """A DONE that is being stored."""

    __slots__ = ("errors", "future")

    command = Done.command
    size = KIB
    """About the memory that it takes."""

    def __init__(self, future: asyncio.Future[None]) -> None:
        self.future = future
        self.errors: Sequence[Refusal] = ()

    @property
    def done(self) -> bool:
        """Whether the answer is known."""
        return self.future.done()

    def answers(self) -> bytes:
        """The answer. May be called once it is `done`."""
        if (failure := self.future.exception()) is None:
            return OK
        error = known_error(failure)
        self.errors = [(error, 1)]
        return error_line(error)


class Worker:
    """The work of one connection on queues. `name` is used if a TAKE names no worker."""

    __slots__ = (
        "_answered", "_broker", "_loop", "_may_wait", "_output", "_refuse", "_request", "_session", "_waiting", "name",
    )  # fmt: skip

    _request: Take
    _answered: asyncio.Future[None]
    """These two belong to the TAKE in progress."""

    def __init__(
        self, context: TextContext, name: str, output: TextOutput, refuse: Callable[[Request, LogMQError], None]
    ) -> None:
        self._broker = context.broker
        self._session = context.session
        self.name = name
        self._output = output
        self._refuse = refuse
        self._loop = asyncio.get_running_loop()
        self._may_wait = False
        self._waiting: asyncio.Task[list[TakenJob]] | None = None

    def done(self, request: Done) -> PendingDone:
        """Start to finish a job. Raises: NotAuthorized, InvalidJobId."""
        require_work(self._session.access, request.group, (request.topic,))
        receipt = Receipt.parse(request.receipt)
        return PendingDone(self._broker.queues.singly.done(request.group, request.topic, receipt))

    def take(self, request: Take, *, may_wait: bool) -> asyncio.Future[None]:
        """Start to answer a TAKE; the future completes when that is done. Raises: InvalidJobRequest.

        It flushes the output before it waits and when it has answered, so earlier answers can share its write.
        """
        self._request, self._may_wait = request, may_wait and request.wait_ms > 0
        step: _Step
        if request.count is None and self._session.rates.fetch is None:
            worker = request.worker or self.name
            step = self._broker.queues.singly.take(request.group, request.topic, worker, request.lock_ms)
        else:
            step = self._loop.create_task(self._take(0))
        step.add_done_callback(self._end_step)
        self._answered = self._loop.create_future()
        return self._answered

    def stop_waiting(self) -> None:
        """Let the TAKE in progress end without waiting for new jobs."""
        self._may_wait = False
        if self._waiting is not None:
            self._waiting.cancel()

    async def _take(self, wait_ms: int) -> list[TakenJob]:
        request, bucket = self._request, self._session.rates.fetch
        if bucket is not None and bucket.delay() > 0:
            self._output.flush()
            await bucket.paid(lambda: not self._output.is_open)
        worker, count = request.worker or self.name, request.count or 1
        wanted = TakeRequest({request.topic: None}, worker, count, wait_ms, request.lock_ms)
        taken = await take_for(self._broker, self._session, request.group, wanted)
        return [job for one in taken for job in one.jobs()]

    def _end_step(self, step: asyncio.Future[Any]) -> None:
        self._waiting = None
        try:
            found = None if step.cancelled() else step.result()
        except Exception as error:
            self._refuse(self._request, known_error(error))
        else:
            jobs = [found] if type(found) is TakenJob else found or []
            if not jobs and self._may_wait:
                self._wait()
                return
            if jobs and not self._output.is_open:
                self._give_back(jobs)
                return
            self._write(jobs)
        self._output.flush()
        self._answered.set_result(None)

    def _wait(self) -> None:
        self._output.flush()
        self._may_wait = False
        self._waiting = self._loop.create_task(self._take(self._request.wait_ms))
        self._waiting.add_done_callback(self._end_step)

    def _give_back(self, jobs: Sequence[TakenJob]) -> None:
        acks = [ack_of(self._request.topic, job.receipt, Outcome.RETURN) for job in jobs]
        task = self._loop.create_task(give_back(self._broker, self._request.group, acks))
        task.add_done_callback(lambda _: self._answered.set_result(None))

    def _write(self, jobs: Sequence[TakenJob]) -> None:
        request, lines = self._request, []
        for job in jobs:
            payload = b64encode(job.record.value or b"") if request.is_base64 else job.record.value or b""
            lines.append(job_line(*job.receipt, job.attempt, payload))
        if request.count is not None:
            lines.append(end(len(jobs)))
        answer = b"".join(lines) or NONE
        self._output.write(answer)
        if self._session.rates.fetch is not None:
            self._session.rates.fetch.spend(len(answer))


async def change_job(context: TextContext, request: Retry | Reject | Extend | Cancel) -> bytes:
    """`OK`, once the change is durable."""
    queues, group, topic = context.broker.queues, request.group, request.topic
    if isinstance(request, Cancel):
        await queues.cancel(group, topic, [JobId.parse(request.job)])
        return OK
    receipt = Receipt.parse(request.receipt)
    if isinstance(request, Retry):
        ack = ack_of(topic, receipt, Outcome.RETRY, request.delay_ms, request.reason)
    elif isinstance(request, Reject):
        ack = ack_of(topic, receipt, Outcome.REJECT, None, request.reason)
    else:
        ack = ack_of(topic, receipt, Outcome.EXTEND, request.lock_ms)
    (error,) = await queues.acknowledge(group, "", [ack])
    if error is not None:
        raise error
    return OK


def known_error(error: BaseException) -> LogMQError:
    """The error as a client is told it. One that is a bug is logged instead."""
    if isinstance(error, LogMQError):
        return error
    _log.error("a request failed with an unexpected error", exc_info=error)
    return UNEXPECTED
