"""Finds the keys for which the most jobs of a queue wait. The lines may change while they are being walked."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from heapq import heappush, heappushpop

from logmq.broker.queues.core.busy_key import BusyKey
from logmq.broker.queues.core.key_rates import KeyRates
from logmq.broker.queues.core.queue import JOBS_PER_STEP, Queue
from logmq.broker.queues.gate.jobs import Sources
from logmq.broker.queues.gate.lines import Lines
from logmq.broker.queues.gate.passage import Passage
from logmq.runtime.turns import in_turns
from logmq.wire.http.queues import KeyWait
from logmq.wire.jobs import JobId


async def busiest_keys(passage: Passage, rates: KeyRates, queue: Queue, count_max: int) -> list[BusyKey]:
    """Return the keys for which the most jobs of a queue wait, with the longest backlog first."""
    busiest: list[tuple[int, int, BusyKey]] = []  # a heap, with the least busy key first
    async for key in _busy_keys(passage, queue):
        add = heappush if len(busiest) < count_max else heappushpop
        add(busiest, (key.backlog, -key.oldest_due_ms, key))

    keys = []
    for _, _, key in sorted(busiest, reverse=True):
        holder_count = passage.limits.holders.count(key.hash) or passage.exclusion.holders.count(key.hash)
        keys.append(key._replace(holder_count=max(0, holder_count - rates.paced_count(key.hash))))
    return keys


async def _busy_keys(passage: Passage, queue: Queue) -> AsyncIterator[BusyKey]:
    """Yield each key for which jobs of a queue wait. If its rate holds any job back, the others wait for that too."""
    paced = await _paced_keys(queue)
    stages: list[tuple[Lines, KeyWait]] = [(passage.exclusion.lines, "key"), (passage.limits.lines[queue], "place")]
    for lines, waits_for in stages:
        async for key in _keys_in(lines, waits_for, passage.sources, queue):
            if (at_rate := paced.pop(key.hash, None)) is None:
                yield key
            else:
                oldest_due_ms = min(key.oldest_due_ms, at_rate.oldest_due_ms)
                yield at_rate._replace(backlog=at_rate.backlog + key.backlog, oldest_due_ms=oldest_due_ms)
    for key in paced.values():
        yield key


async def _keys_in(lines: Lines, waits_for: KeyWait, sources: Sources, queue: Queue) -> AsyncIterator[BusyKey]:
    """Yield the keys in whose lines jobs of a queue wait."""
    partitions = {source.number: source.partition for source in sources.of_queue(queue)}
    key = None
    backlog = oldest_due_ms = 0
    for waiters in lines.in_steps():
        for waiter in waiters:
            if waiter.source_number not in partitions:
                continue
            if key is not None and key.hash != waiter.key:
                yield key._replace(backlog=backlog, oldest_due_ms=oldest_due_ms)
                key = None
            if key is None:
                key = BusyKey(waiter.key, waits_for, 0, 0, JobId(partitions[waiter.source_number], waiter.offset))
                backlog, oldest_due_ms = 0, waiter.due_ms
            backlog += 1
            oldest_due_ms = min(oldest_due_ms, waiter.due_ms)
        await asyncio.sleep(0)
    if key is not None:
        yield key._replace(backlog=backlog, oldest_due_ms=oldest_due_ms)


async def _paced_keys(queue: Queue) -> dict[int, BusyKey]:
    """By their hashes, the keys whose rates hold back jobs of a queue that have places."""
    oldest: dict[int, tuple[int, JobId]] = {}
    counts = Counter[int]()
    for index, jobs in list(queue.state.partitions.items()):
        async for offset, ready_ms, _ in in_turns(list(jobs.paced.entries()), JOBS_PER_STEP):
            if (key := jobs.limit_keys.key_of(offset)) is not None:
                job = ready_ms, JobId(index, offset)
                oldest[key] = min(oldest.get(key, job), job)
                counts[key] += 1
    return {key: BusyKey(key, "rate", counts[key], ready_ms, id) for key, (ready_ms, id) in oldest.items()}
