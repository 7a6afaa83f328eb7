"""Finds the keys for which the most jobs of a queue wait. The lines may change while they are being walked.

A key's *backlog* is the number of the queue's jobs that wait for the key, for one of its places, or for its rate.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from heapq import heappop, heappush
from typing import NamedTuple

from logmq.broker.queues.core.busy_key import BusyKey
from logmq.broker.queues.core.key_rates import KeyRates
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.gate.jobs import Sources
from logmq.broker.queues.gate.keys_and_places import KeysAndPlaces
from logmq.broker.queues.gate.lines import Lines
from logmq.runtime.turns import in_turns
from logmq.wire.http.queues import KeyWait
from logmq.wire.jobs import JobId


class _Ranked(NamedTuple):
    """A key with the fields by which it is compared. Of two keys with the same backlog, the older one is busier."""

    backlog: int
    negated_due_ms: int
    key: BusyKey


async def busiest_keys(keys_and_places: KeysAndPlaces, rates: KeyRates, queue: Queue, count_max: int) -> list[BusyKey]:
    """Return the keys for which the most jobs of a queue wait, with the longest backlog first."""
    busiest: list[_Ranked] = []  # a heap, with the least busy key first
    async for key in _busy_keys(keys_and_places, queue):
        heappush(busiest, _Ranked(key.backlog, -key.oldest_due_ms, key))
        if len(busiest) > count_max:
            heappop(busiest)

    keys = [ranked.key for ranked in sorted(busiest, reverse=True)]
    return [key._replace(holder_count=_holder_count(keys_and_places, rates, key.hash)) for key in keys]


def _holder_count(keys_and_places: KeysAndPlaces, rates: KeyRates, key: int) -> int:
    """How many jobs hold a key or one of its places, without those that its rate holds back."""
    # The key is either that of a limit or an exclusive key.
    count = keys_and_places.limits.holders.count(key) or keys_and_places.exclusion.holders.count(key)
    return max(0, count - rates.paced_count(key))


async def _busy_keys(keys_and_places: KeysAndPlaces, queue: Queue) -> AsyncIterator[BusyKey]:
    """Yield each key for which jobs of a queue wait.

    If some jobs of a key are paced, the jobs in its line are added to those, and all count as waiting for the rate.
    """
    paced = await _paced_keys(queue)
    lines_by_reason: dict[KeyWait, Lines] = {
        "key": keys_and_places.exclusion.lines,
        "place": keys_and_places.limits.lines[queue],
    }
    for waits_for, lines in lines_by_reason.items():
        async for key in _keys_in(lines, waits_for, keys_and_places.sources, queue):
            at_rate = paced.pop(key.hash, None)
            if at_rate is None:
                yield key
            else:
                oldest_due_ms = min(key.oldest_due_ms, at_rate.oldest_due_ms)
                yield at_rate._replace(backlog=at_rate.backlog + key.backlog, oldest_due_ms=oldest_due_ms)

    for key in paced.values():  # those without a job in line
        yield key


async def _keys_in(lines: Lines, waits_for: KeyWait, sources: Sources, queue: Queue) -> AsyncIterator[BusyKey]:
    """Yield the keys in whose lines jobs of a queue wait, each with the number and the age of those jobs.

    The jobs of one key follow each other in `lines`, so a key is complete when the next key begins.
    """
    partitions = {source.number: source.partition for source in sources.of_queue(queue)}
    key = None
    backlog = 0
    oldest_due_ms = 0
    for waiters in lines.in_steps():
        for waiter in waiters:
            if waiter.source_number not in partitions:  # a job of another queue
                continue
            if key is not None and key.hash != waiter.key:
                yield key._replace(backlog=backlog, oldest_due_ms=oldest_due_ms)
                key = None
            if key is None:
                first = JobId(partitions[waiter.source_number], waiter.offset)
                # The zeros are replaced when the key is complete.
                key = BusyKey(waiter.key, waits_for, backlog=0, oldest_due_ms=0, first=first)
                backlog = 0
                oldest_due_ms = waiter.due_ms
            backlog += 1
            oldest_due_ms = min(oldest_due_ms, waiter.due_ms)
        await asyncio.sleep(0)

    if key is not None:
        yield key._replace(backlog=backlog, oldest_due_ms=oldest_due_ms)


async def _paced_keys(queue: Queue) -> dict[int, BusyKey]:
    """By their hashes, the keys whose rates hold back jobs of a queue that have places."""
    oldest: dict[int, tuple[int, JobId]] = {}  # when the oldest job of each key became ready, and its id
    counts = Counter[int]()
    for index, jobs in list(queue.state.partitions.items()):
        async for offset, ready_ms, _ in in_turns(list(jobs.paced.entries()), JOBS_PER_STEP):
            key = jobs.limit_keys.key_of(offset)
            if key is None:  # the job has ended during the walk
                continue
            job = (ready_ms, JobId(index, offset))
            oldest[key] = min(oldest.get(key, job), job)
            counts[key] += 1

    return {
        key: BusyKey(key, "rate", backlog=counts[key], oldest_due_ms=ready_ms, first=id)
        for key, (ready_ms, id) in oldest.items()
    }
