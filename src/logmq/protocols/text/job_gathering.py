"""Serves the workers that take one job at a time together: one call acknowledges for all, and one takes for all.

    clients   3: DONE g t 0-7-a1 / TAKE g t      9: DONE g t 0-8-a1 / TAKE g t
    calls     acknowledge 0-7 and 0-8            take two jobs                    both at the same time
    answers   3: OK / JOB 0-9-a2 ...             9: OK / JOB 0-10-a2 ...

One commit confirms many such workers, so their next chunks arrive within a few turns of the loop. A chunk may be a
DONE, a TAKE, or both. As in `gathering.py`, anything unusual is left to the normal path, which knows the whole grammar
and all errors. That includes a TAKE that gets no job here: it may want to wait, or get a job that was blocked until its
DONE took effect.
"""

import asyncio
import re
from collections import defaultdict
from contextlib import suppress
from functools import lru_cache
from operator import add
from typing import NamedTuple, Protocol

from msgspec import Struct

from logmq.broker.broker import BrokerCore
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.limits import COMMAND_LINE_SIZE_MAX, JOBS_TAKEN_MAX
from logmq.protocols.jobs import give_back, require_work, returns_of, unopened_for
from logmq.protocols.text.answers import OK, code_of, error_line
from logmq.protocols.text.commands import parse_line
from logmq.protocols.text.gathering import TURNS_MAX
from logmq.protocols.text.job_arguments import CACHED_LINE_COUNT, parse_queue
from logmq.protocols.text.requests import Done, Take
from logmq.protocols.text.working import known_error, lines_of
from logmq.security.access import Access
from logmq.wire.jobs import Ack, Outcome, Taken, TakeRequest, check_worker

_log = logger(__name__)

_CHUNK = re.compile(rb"(?:DONE ([^ ]+ [^ ]+) ([0-9]{1,9})-([0-9]{1,18})-([1-9a-f][0-9a-f]{0,14})\n)?(?:(TAKE .+)\n)?")
_PRINTABLE = re.compile(rb"[ -~]*")
"""Matching this takes longer than the rest of a chunk, so it is left to `_examine`, which is cached."""


class GatheredWorker(Protocol):
    """A connection whose chunk was gathered."""

    def worked(self, answer: bytes, unanswered: Take | None) -> bool:
        """Receive the answers, and the TAKE if it has none yet. Returns False if the client has gone."""
        ...


class _Kind(NamedTuple):
    """What the chunks of one round have in common."""

    group: str
    topic: str
    finishes: bool
    takes: bool
    lock_ms: int | None


class _Round(Struct):
    """The workers that are served together."""

    task: asyncio.Task[None]
    is_open: bool
    """Whether `unopened_for` is empty for every client."""
    locks: defaultdict[tuple[bytes, bytes], dict[int, int]]
    """By the partition and the token of a lock: the offsets of its finished jobs, with their workers' numbers."""
    workers: list[GatheredWorker] = []
    requests: list[Take | None] = []
    names: list[str] = []


class JobGatherer:
    """Gathers the workers of all connections. Not thread-safe."""

    __slots__ = ("_broker", "_loop", "_rounds")

    def __init__(self, broker: BrokerCore, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._broker = broker
        self._rounds: dict[_Kind, _Round] = {}

    def take(self, chunk: bytes, worker: GatheredWorker, name: str, access: Access) -> asyncio.Task[None] | None:
        """Gather a chunk, and return the task that will answer it; None leaves the chunk to the parser.

        The caller must keep the task. Durability: as for DONE, once it is answered.
        """
        match = _CHUNK.fullmatch(chunk) if len(chunk) <= COMMAND_LINE_SIZE_MAX else None
        if match is None:
            return None
        queue, partition, offset, token, line = match.groups()
        kind, request = _examine(queue, line)
        if kind is None or (access.limited and not _may_work(access, kind)):
            return None
        round = self._rounds.get(kind)
        if round is None or not round.is_open:
            if kind.takes and unopened_for(self._broker, access, kind.group, [kind.topic]):
                return None
            round = round or self._begin(kind)
        number = len(round.workers)
        if number == JOBS_TAKEN_MAX:
            return None
        if queue and round.locks[partition, token].setdefault(int(offset), number) != number:
            return None  # another client has sent the same receipt
        round.workers.append(worker)
        round.requests.append(request)
        if request is not None:
            round.names.append(request.worker or name)
        return round.task

    def _begin(self, kind: _Kind) -> _Round:
        is_open = not self._broker.queue_registry.is_limited(kind.group, kind.topic)
        round = self._rounds[kind] = _Round(self._loop.create_task(self._serve(kind)), is_open, defaultdict(dict))
        return round

    async def _serve(self, kind: _Kind) -> None:
        round = self._rounds[kind]
        count = 1
        for _ in range(TURNS_MAX):  # wait for as long as each turn brings more workers
            if count == len(round.workers):
                break
            count = len(round.workers)
            await asyncio.sleep(0)
        del self._rounds[kind]
        taking = self._loop.create_task(self._take(kind, round.names)) if kind.takes else None
        answers = await self._finish(kind, round) if kind.finishes else [b""] * len(round.workers)
        taken, lines = ([], []) if taking is None else await taking
        answers[: len(lines)] = map(add, answers, lines, strict=False)
        round.requests[: len(lines)] = [None] * len(lines)
        if gone := _deliver(round, answers):
            await give_back(self._broker, kind.group, _returns(taken, gone))

    async def _finish(self, kind: _Kind, round: _Round) -> list[bytes]:
        """The answer to each worker's DONE."""
        answers = [OK] * len(round.workers)
        counted = self._broker.metrics.text[Done.command]
        counted.count += len(answers)
        parts = [(int(partition), int(token, 16), jobs) for (partition, token), jobs in round.locks.items()]
        while parts:
            acks = [Ack(kind.topic, partition, list(jobs), Outcome.DONE, token) for partition, token, jobs in parts]
            try:
                errors = await self._broker.queues.workers.acknowledge(kind.group, "", acks)
            except Exception as failure:
                errors = [known_error(failure)] * len(parts)
            if not any(errors):
                break
            refused = [(*part, error) for part, error in zip(parts, errors, strict=True) if error]
            parts = []
            for partition, token, jobs, error in refused:
                if len(jobs) > 1:  # the jobs of a lock are refused together, so try them one by one
                    parts += [(partition, token, {offset: number}) for offset, number in jobs.items()]
                else:
                    answers[jobs.popitem()[1]] = error_line(error)
                    counted.failed(code_of(error))
        return answers

    async def _take(self, kind: _Kind, names: list[str]) -> tuple[list[Taken], list[bytes]]:
        """The jobs that are ready, and the line of each; none after an error."""
        wanted = TakeRequest(
            {kind.topic: None}, names[0], len(names), 0, kind.lock_ms, workers=names, wants_values=True
        )
        try:
            taken = await self._broker.queues.workers.take(kind.group, wanted)
            lines = []
            for one in taken:
                lines += lines_of(one)
        except Exception as error:
            known_error(error)  # logs a bug; the normal path tells the clients
            return [], []
        self._broker.metrics.text[Take.command].count += len(lines)
        return taken, lines


@lru_cache(CACHED_LINE_COUNT)
def _examine(queue: bytes | None, line: bytes | None) -> tuple[_Kind | None, Take | None]:
    """The kind and the TAKE of a chunk, given the queue of its DONE and its TAKE line. No kind if it is unusual."""
    if not _PRINTABLE.fullmatch((queue or b"") + (line or b"")):
        return None, None
    with suppress(LogMQError):
        finished = None if queue is None else parse_queue(*queue.split())
        request = None if line is None else parse_line(line)
        if not isinstance(request, Take):
            return finished and _Kind(*finished, True, False, None), None
        check_worker(request.worker or "unnamed")
        if request.count is None and not request.is_base64 and finished in {None, (request.group, request.topic)}:
            return _Kind(request.group, request.topic, finished is not None, True, request.lock_ms), request
    return None, None


def _may_work(access: Access, kind: _Kind) -> bool:
    with suppress(LogMQError):
        require_work(access, kind.group, (kind.topic,))
        return True
    return False


def _deliver(round: _Round, answers: list[bytes]) -> list[int]:
    """Answer the workers of a round. Returns the numbers of those that did not get their answers."""
    gone = []
    for number, worker in enumerate(round.workers):
        try:
            if not worker.worked(answers[number], round.requests[number]):
                gone.append(number)
        except Exception:  # a bug in one connection must not leave the others unanswered
            _log.exception("failed to deliver an answer to a connection")
            gone.append(number)
    return gone


def _returns(taken: list[Taken], numbers: list[int]) -> list[Ack]:
    """The acknowledgements that give back the jobs of the workers with these numbers, if they had any."""
    jobs = returns_of(taken)
    return [jobs[number] for number in numbers if number < len(jobs)]
