"""The commands of a worker, unless they are gathered (job_gathering.py). This module is loaded with the first of them.

A TAKE has two steps. The first asks for the jobs that are ready and is never cancelled, so that a client that has
closed its sending side still gets them. If there are none, the second step waits, but only while the client can send.
"""

import asyncio
from base64 import b64encode
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.limits import KIB
from logmq.protocols.jobs import ack_of, give_back, opening, require_work, returns_of, sync_for_take, take_for
from logmq.protocols.text.answers import NONE, OK, UNEXPECTED, end, error_line, job_lines
from logmq.protocols.text.context import TextContext
from logmq.protocols.text.output import TextOutput
from logmq.protocols.text.producing import Refusal
from logmq.protocols.text.requests import Cancel, Done, Extend, Reject, Request, Retry, Take
from logmq.wire.jobs import JobId, JobReceipt, Outcome, Taken, TakeRequest

_log = logger(__name__)


class PendingDone:
    """A DONE that is being stored."""

    __slots__ = ("errors", "future")

    command = Done.command
    size = KIB
    """About the memory that it takes."""

    def __init__(self, future: asyncio.Future[bytes]) -> None:
        self.future = future
        self.errors: Sequence[Refusal] = ()

    @property
    def done(self) -> bool:
        """Whether the answer is known."""
        return self.future.done()

    def answers(self) -> bytes:
        """The answer. May be called once it is `done`."""
        if (failure := self.future.exception()) is None:
            return self.future.result()
        error = known_error(failure)
        self.errors = [(error, 1)]
        return error_line(error)


class Worker:
    """The work of one connection on queues. `name` is used if a TAKE names no worker."""

    __slots__ = ("_context", "_may_wait", "_output", "_refuse", "_waiting", "name")

    def __init__(
        self, context: TextContext, name: str, output: TextOutput, refuse: Callable[[Request, LogMQError], None]
    ) -> None:
        self.name = name
        self._context = context
        self._output = output
        self._refuse = refuse
        self._may_wait = False
        self._waiting: asyncio.Timeout | None = None

    def done(self, request: Done) -> PendingDone:
        """Start to finish a job. Raises: NotAuthorized."""
        require_work(self._context.access, request.group, (request.topic,))
        return PendingDone(asyncio.ensure_future(change_job(self._context, request)))

    def take(self, request: Take, *, may_wait: bool) -> Coroutine[Any, Any, None]:
        """The work of answering a TAKE. It flushes the output, so earlier answers can share its write."""
        self._may_wait = may_wait and request.wait_ms > 0
        return self._answer(request)

    def stop_waiting(self) -> None:
        """Let the TAKE in progress end without waiting for new jobs."""
        self._may_wait = False
        if self._waiting is not None and not self._waiting.expired():
            self._waiting.reschedule(0)

    async def _answer(self, request: Take) -> None:
        broker = self._context.broker
        bucket = self._context.session.rates.fetch
        if bucket is not None and bucket.delay() > 0:
            self._output.flush()
            await bucket.paid(lambda: not self._output.is_open)
        try:
            taken = await self._take(request, 0) or await self._wait(request)
            answer = _answer_of(request, taken)
        except LogMQError as error:
            self._refuse(request, error)
            return
        if not self._output.is_open:
            await give_back(broker, request.group, returns_of(taken))
            return
        self._output.send(answer)
        if bucket is not None:
            bucket.spend(len(answer))

    async def _take(self, request: Take, wait_ms: int) -> list[Taken]:
        context = self._context
        worker = request.worker or self.name
        count = request.count or 1
        wanted = TakeRequest({request.topic: None}, worker, count, wait_ms, request.lock_ms)
        return await take_for(context.broker, context.security, context.session, request.group, wanted)

    async def _wait(self, request: Take) -> list[Taken]:
        if not self._may_wait:
            return await self._take(request, 0) if await sync_for_take(self._context.broker, [request.topic]) else []
        self._output.flush()
        try:
            async with asyncio.timeout(None) as self._waiting:
                return await self._take(request, request.wait_ms)
        except TimeoutError:
            return []
        finally:
            self._waiting = None


def _answer_of(request: Take, taken: Sequence[Taken]) -> bytes:
    lines = [line for one in taken for line in lines_of(one, is_base64=request.is_base64)]
    return b"".join(lines) + (end(len(lines)) if request.count is not None else b"" if lines else NONE)


def lines_of(taken: Taken, *, is_base64: bool = False) -> list[bytes]:
    """The `JOB` line of each job. A null value is sent as an empty one."""
    payloads = taken.payloads or [value or b"" for value in taken.values()]
    if is_base64:
        payloads = list(map(b64encode, payloads))
    return job_lines(taken.partition, taken.token, taken.offsets, taken.attempts, payloads)


async def change_job(context: TextContext, request: Done | Retry | Reject | Extend | Cancel) -> bytes:
    """Finish, retry, reject, extend or cancel a job, and answer `OK` once that is durable."""
    queues = context.broker.queues
    group = request.group
    topic = request.topic
    if isinstance(request, Cancel):
        async with opening(context.broker, context.security, context.session, group, topic):
            await queues.cancel(group, topic, [JobId.parse(request.job)])
        return OK
    receipt = JobReceipt.parse(request.receipt)
    match request:
        case Done():
            ack = ack_of(topic, receipt, Outcome.DONE)
        case Retry():
            ack = ack_of(topic, receipt, Outcome.RETRY, request.delay_ms, request.reason)
        case Reject():
            ack = ack_of(topic, receipt, Outcome.REJECT, None, request.reason)
        case Extend():
            ack = ack_of(topic, receipt, Outcome.EXTEND, request.lock_ms)
    (error,) = await queues.workers.acknowledge(group, "", [ack])
    if error is not None:
        raise error
    return OK


def known_error(error: BaseException) -> LogMQError:
    """The error as a client is told it. One that is a bug is logged instead."""
    if isinstance(error, LogMQError):
        return error
    _log.error("a request failed with an unexpected error", exc_info=error)
    return UNEXPECTED
