"""What the running jobs of a worker have to themselves: each job itself, its keys, and its place in a limit.

The broker sees to that for as long as it has their locks. But a lock can expire, or vanish with the broker's latest
data, and the next job may arrive before the worker hears of that.
"""

from collections.abc import Hashable
from contextlib import suppress

from logmq.api.jobs.attempt import Attempt
from logmq.errors import InvalidJobHeader
from logmq.records.job_headers import EXCLUSIVE, LIMIT, read_conditions
from logmq.records.job_keys import keys_of
from logmq.wire.job_records import identity_in


class Claims:
    """The ids and keys of the jobs that have a slot, which no other run may share. Not thread-safe."""

    def __init__(self) -> None:
        self._holders: dict[Hashable, list[Attempt]] = {}
        self._claims: dict[Attempt, dict[Hashable, int]] = {}
        self._batches: set[Attempt] = set()
        """Their jobs are compared by ranges of offsets, since a claim for each would cost more than running it."""

    def acquire(self, attempt: Attempt) -> bool:
        """Note that a job starts. Returns False instead if it has to wait for the end of another."""
        claims = _claims_of(attempt)
        for claim in claims:
            if claim in self._holders and _is_full(self._holders[claim], claims[claim]):
                return False
        for running in self._claims if attempt.others else self._batches:
            if _is_holding(running) and _share_a_job(attempt, running):
                return False

        if attempt.others:
            self._batches.add(attempt)
        self._claims[attempt] = claims
        for claim in claims:
            self._holders.setdefault(claim, []).append(attempt)
        return True

    def has_key(self, attempt: Attempt) -> bool:
        """Whether a running job has a key or a place, for which other jobs may be waiting."""
        return len(self._claims[attempt]) > 1  # the first claim is the job itself

    def release(self, attempt: Attempt) -> None:
        """Note that a job has left its slot, and no longer keeps its key."""
        self._batches.discard(attempt)
        for claim in self._claims.pop(attempt):
            self._holders[claim].remove(attempt)
            if not self._holders[claim]:
                del self._holders[claim]


def _is_full(holders: list[Attempt], count_max: int) -> bool:
    """Whether so many jobs have a claim that no other job may start with it."""
    return len(holders) >= count_max and sum(map(_is_holding, holders)) >= count_max


def _is_holding(attempt: Attempt) -> bool:
    """A job that goes on after it has sent its outcome no longer counts, as at the broker.

    A job that the worker has given up, as after a refused save, counts for as long as it has its slot.
    """
    return attempt.ack is None or attempt.keeps_key or bool(attempt.given_up_because)


def _share_a_job(one: Attempt, other: Attempt) -> bool:
    if (one.group, one.topic, one.partition) != (other.group, other.topic, other.partition):
        return False
    earlier, later = (one, other) if one.record.offset < other.record.offset else (other, one)
    if not earlier.others or earlier.others[-1].offset < later.record.offset:
        return False
    jobs = {(record.offset, record.timestamp_ms) for record in earlier.others}
    return any((record.offset, record.timestamp_ms) in jobs for record in later.records)


def _claims_of(attempt: Attempt) -> dict[Hashable, int]:
    """What a running job occupies, such as its own id and its keys, each with how many jobs may share it."""
    record = attempt.record
    partition = (attempt.group, attempt.topic, attempt.partition)
    # After a loss of data, a new job may have the offset of one that is still running.
    claims: dict[Hashable, int] = {("job", partition, record.offset, record.timestamp_ms): 1}
    if attempt.is_ordered:
        for one in (record, *attempt.others):
            if one.raw_key is not None:
                claims["message key", partition, one.raw_key] = 1

    if record.raw_headers and not dict(record.raw_headers).keys().isdisjoint((EXCLUSIVE, LIMIT)):
        with suppress(InvalidJobHeader):  # a broker that hands such a job out knows no conditions
            task = identity_in(record.value, record.raw_headers).task
            keys = keys_of(task, read_conditions(record.raw_headers, due_ms=0))
            if keys.exclusive:
                claims["exclusive key", attempt.group, keys.exclusive] = 1
            if keys.limit is not None and keys.limit.places:
                claims["place", attempt.group, keys.limit.key] = keys.limit.places
    return claims
