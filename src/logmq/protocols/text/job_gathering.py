"""Serves all workers that send a DONE and their next TAKE within a few turns of the loop with two calls of the broker.

    clients   3: DONE g t 0-7-a1 / TAKE g t      9: DONE g t 0-8-a1 / TAKE g t
    calls     acknowledge 0-7 and 0-8            take two jobs                    both at the same time
    answers   3: OK / JOB 0-9-a2 ...             9: OK / JOB 0-10-a2 ...

As in `gathering.py`, anything unusual is left to the normal path, which knows the whole grammar and all errors. That
includes a TAKE that gets no job here: it may want to wait, or get a job that was blocked until its DONE took effect.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Protocol

from logmq.broker.broker import BrokerCore
from logmq.broker.queues.jobs import Ack, Outcome, Receipt, Taken, TakeRequest, check_worker
from logmq.errors import LogMQError
from logmq.limits import COMMAND_LINE_SIZE_MAX, DECOMPRESSED_SIZE_MAX, JOBS_TAKEN_MAX
from logmq.protocols.jobs import give_back, require_work
from logmq.protocols.text.answers import OK, code_of, error_line, job_line
from logmq.protocols.text.commands import parse_line
from logmq.protocols.text.gathering import TURNS_MAX
from logmq.protocols.text.job_arguments import CACHED_LINE_COUNT
from logmq.protocols.text.requests import Done, Take
from logmq.protocols.text.working import known_error
from logmq.records import batches
from logmq.records.records import values
from logmq.security.access import Access

_log = logging.getLogger(__name__)

_DONE_AND_TAKE = re.compile(
    rb"DONE (\S+ \S+) ([0-9]{1,9})-([0-9]{1,18})-([1-9a-f][0-9a-f]{0,14})\n(TAKE \1(?: [ -~]*)?)\n"
)


class GatheredWorker(Protocol):
    """A connection whose DONE and TAKE were gathered."""

    def worked(self, answer: bytes, unanswered: Take | None) -> bool:
        """Receive the answers, and the TAKE if it has none yet. Returns False if the client has gone."""
        ...


class _Round:
    """The workers of one queue that are served together; the lists have an entry for each."""

    __slots__ = ("locks", "names", "requests", "task", "workers")

    task: asyncio.Task[None]

    def __init__(self) -> None:
        self.workers: list[GatheredWorker] = []
        self.requests: list[Take] = []
        self.names: list[str] = []
        self.locks: dict[tuple[bytes, bytes], dict[int, int]] = {}
        """By the partition and the token of a lock: the offsets of its finished jobs, with their workers' numbers."""


class JobGatherer:
    """Gathers the workers of all connections. Belongs to the event loop's thread."""

    __slots__ = ("_broker", "_rounds")

    def __init__(self, broker: BrokerCore) -> None:
        self._broker = broker
        self._rounds: dict[tuple[bytes, int | None], _Round] = {}

    def take(self, chunk: bytes, worker: GatheredWorker, name: str, access: Access) -> asyncio.Task[None] | None:
        """Take a chunk that is exactly a DONE and a TAKE of one job from the same queue; None leaves it to the parser.

        Returns the task that will answer, which the caller must keep. Durability: as for DONE, once it is answered.
        """
        match = _DONE_AND_TAKE.fullmatch(chunk) if len(chunk) <= COMMAND_LINE_SIZE_MAX else None
        if match is None:
            return None
        queue, partition, offset, token, line = match.groups()
        request = _take_of_one(line)
        if request is None or (access.limited and not _may_work(access, request)):
            return None
        key = queue, request.lock_ms
        round = self._rounds.get(key) or self._begin(key, request)
        number = len(round.workers)
        if number == JOBS_TAKEN_MAX:
            return None
        if round.locks.setdefault((partition, token), {}).setdefault(int(offset), number) != number:
            return None  # another client has sent the same receipt
        round.workers.append(worker)
        round.requests.append(request)
        round.names.append(request.worker or name)
        return round.task

    def _begin(self, key: tuple[bytes, int | None], request: Take) -> _Round:
        round = self._rounds[key] = _Round()
        round.task = asyncio.ensure_future(self._serve(key, request.group, request.topic))
        return round

    async def _serve(self, key: tuple[bytes, int | None], group: str, topic: str) -> None:
        round, count = self._rounds[key], 1
        for _ in range(TURNS_MAX):  # workers that were just answered are about to send, and one sync serves all
            if count == (count := len(round.workers)):
                break
            await asyncio.sleep(0)
        del self._rounds[key]
        wanted = TakeRequest({topic: None}, round.names[0], len(round.names), 0, key[1], workers=round.names)
        taking = asyncio.ensure_future(self._take(group, wanted))
        answers, jobs = await self._finish(group, topic, round), await taking
        counted = self._broker.metrics.text
        counted[Done.command].count += len(answers)
        counted[Take.command].count += len(jobs)
        returns = []
        for worker, answer, (line, taken, offset) in zip(round.workers, answers, jobs, strict=False):
            if not _deliver(worker, answer + line, None):
                returns.append(Ack(topic, taken.partition, [offset], Outcome.RETURN, taken.token))
        for number in range(len(jobs), len(answers)):
            _deliver(round.workers[number], answers[number], round.requests[number])
        await give_back(self._broker, group, returns)

    async def _finish(self, group: str, topic: str, round: _Round) -> list[bytes]:
        """The answer to each worker's DONE."""
        queues, answers = self._broker.queues, [OK] * len(round.workers)
        acks = [
            Ack(topic, int(at), list(jobs), Outcome.DONE, int(token, 16)) for (at, token), jobs in round.locks.items()
        ]
        try:
            errors = await queues.acknowledge(group, "", acks)
        except Exception as error:
            return [self._refuse(error, len(answers))] * len(answers)
        # The jobs of a lock are refused together, so find out which of them are at fault.
        again = {
            number: queues.singly.done(group, topic, Receipt(ack.partition, offset, ack.token))
            for ack, refusal, jobs in zip(acks, errors, round.locks.values(), strict=True)
            if refusal is not None
            for offset, number in jobs.items()
        }
        for number, future in again.items():
            try:
                await future
            except Exception as error:
                answers[number] = self._refuse(error)
        return answers

    def _refuse(self, error: Exception, count: int = 1) -> bytes:
        known = known_error(error)
        self._broker.metrics.text[Done.command].failed(code_of(known), count)
        return error_line(known)

    async def _take(self, group: str, wanted: TakeRequest) -> list[tuple[bytes, Taken, int]]:
        """The line, the lock and the offset of each job that is ready; none after an error."""
        try:
            return [
                (job_line(taken.partition, offset, taken.token, attempt, value or b""), taken, offset)
                for taken in await self._broker.queues.take(group, wanted)
                for offset, attempt, value in zip(taken.offsets, taken.attempts, _values(taken.data), strict=True)
            ]
        except Exception as error:
            known_error(error)  # logs a bug; the normal path tells the clients
            return []


@lru_cache(CACHED_LINE_COUNT)
def _take_of_one(line: bytes) -> Take | None:
    """The request, if the line is a valid TAKE without a count or an encoding."""
    with suppress(LogMQError):
        request = parse_line(line)
        if isinstance(request, Take) and request.count is None and not request.is_base64:
            check_worker(request.worker or "unnamed")
            return request
    return None


def _may_work(access: Access, request: Take) -> bool:
    with suppress(LogMQError):
        require_work(access, request.group, (request.topic,))
        return True
    return False


def _values(data: bytes) -> Iterator[bytes | None]:
    for position, header in batches.headers(data):
        yield from values(data[position : position + header.size], DECOMPRESSED_SIZE_MAX)


def _deliver(worker: GatheredWorker, answer: bytes, unanswered: Take | None) -> bool:
    try:
        return worker.worked(answer, unanswered)
    except Exception:  # a bug in one connection must not leave the others unanswered
        _log.exception("failed to deliver an answer to a connection")
        return False
