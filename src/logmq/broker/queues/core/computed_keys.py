"""Sends a job to the gate once a worker has computed the keys that the job's caller could not know (decision 29).

    ready --> running --the worker returns the job with its keys--> gated --> ready --> running

The queue keeps the keys as headers. The gate and the job's next worker see them as if the caller had sent them.
A job that already has a unique or exclusive key can only get a limit. That job stays cleared, and keeps its key.
"""

from typing import Any

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.changes import FactsSet, Requeued
from logmq.broker.queues.state.computed_headers import ComputedHeaders
from logmq.broker.queues.state.fact_lists import limit_facts
from logmq.broker.queues.state.job_list import NEVER, Columns, pack_run
from logmq.broker.queues.state.values import Lock
from logmq.errors import InvalidJobHeader, InvalidJobRequest
from logmq.records.job_headers import RULES, Conditions, read_conditions
from logmq.records.job_keys import keys_of
from logmq.wire.jobs import ComputedKeys

_HEADERS_SIZE_MAX = 600
"""Four hashes, the name of a limit and a few numbers take less. The queue keeps the headers in memory."""


def send_to_gate(queue: Queue, lock: Lock, offsets: list[int], keys: ComputedKeys) -> None:
    """Give a running job its keys, and let it wait at the gate without using its attempt. Raises: InvalidJobRequest.

    `offsets` must have exactly one job. If that job has been cancelled, it ends instead.
    """
    conditions = _checked_conditions(keys, len(offsets))
    (offset,) = offsets
    number = queue.state.number
    index = lock.partition
    jobs = queue.state.partitions[index]
    earlier_headers = jobs.computed_headers.of(offset)  # a worker of another release may have computed only some
    limit = keys_of(None, conditions).limit

    had_keys = bool(jobs.cleared.exclusive_keys(offsets) or jobs.unique_keys.get(offset))
    adds_only_limit = limit is not None and not (conditions.unique or conditions.exclusive)
    if had_keys and not adds_only_limit:
        raise InvalidJobRequest("the job already has keys")
    gets_second_limit = limit is not None and jobs.limit_keys.get(offset)
    repeated_headers = dict(earlier_headers).keys() & dict(keys.headers)
    if gets_second_limit or repeated_headers:
        raise InvalidJobRequest("the job already has a limit, or one of these keys")

    queue.capacity.refund_starts(1)  # the job has not started
    if jobs.cancellations.get(offset):
        queue.outcomes.give_back(lock, offsets)  # which ends the job
        return

    # The job gets in line by the time at which it was first due. The worker says when, but may not name the future.
    first_due_ms = min(max(0, keys.due_ms), queue.context.clock.now_ms())
    due_ms = first_due_ms + (conditions.debounce_ms or 0)
    waiting = Columns.of([(offset, due_ms, lock.attempts[offset] - 1)])  # the running attempt is not used up

    # A crash may cut the log after any of the following changes. The job then passes the gate without keys, and a
    # worker computes them again.
    if jobs.conditional.get(offset) is None:  # list it as a job with conditions; NEVER means "without parents"
        queue.apply(FactsSet(number, index, {"conditional": pack_run(offsets, NEVER)}))
    queue.outcomes.keep_keys(index, offsets)  # an exclusive key that the job holds stays with it at the gate
    queue.apply(Requeued(number, index, waiting.pack(), is_delayed=True, is_gated=True))

    facts: dict[str, Any] = {"computed_headers": ComputedHeaders.pack(offset, [*earlier_headers, *keys.headers])}
    if had_keys and limit is not None:
        # The job has only gained a limit, and stays cleared. Storing computed headers takes a job out of `cleared`, so
        # the same change puts it back.
        lists = {"cleared": jobs.cleared.get_many(offsets), **limit_facts([(offset, limit)])}
        facts |= {name: columns.pack() for name, columns in lists.items()}
    queue.apply(FactsSet(number, index, facts))
    queue.gate.reexamine(queue, index, offsets)


def _checked_conditions(keys: ComputedKeys, job_count: int) -> Conditions:
    """The conditions in the headers that a worker has sent for so many jobs. Raises: InvalidJobRequest."""
    size = sum([len(name) + len(value) for name, value in keys.headers])
    are_allowed = all(name in RULES and RULES[name].is_computed for name, _ in keys.headers)
    if job_count != 1 or size > _HEADERS_SIZE_MAX or not are_allowed:
        raise InvalidJobRequest("a worker can give only one job at a time its keys, their limits and its debounce")
    try:
        return read_conditions(keys.headers, 0)  # the due time matters only for an expiry
    except InvalidJobHeader as error:
        raise InvalidJobRequest(str(error)) from None
