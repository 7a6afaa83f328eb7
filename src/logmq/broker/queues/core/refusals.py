"""Remembers which jobs the workers of a queue have said that they cannot run, so that parking.py can park them.

A job's *shape* is a hash of its task, its number of positional arguments and the names of its other arguments. A worker
refuses either a whole shape, or one job for the *values* of its arguments. An *instance* is a worker's random number.

A refusal expires, since a worker's children may import newer code, and an import or a validator may fail only for a
while. The worker then gets one of the parked jobs, and either runs it, refuses it again, or fails it because it
has waited for too long. Nothing here is stored. Forgetting it costs some deliveries, and lets jobs wait longer.
"""

from collections import OrderedDict, defaultdict
from collections.abc import Callable, Iterable
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from logmq.broker.queues.core.outcomes import shortened
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.state.job_list import JobList
from logmq.broker.queues.state.values import ParkingKey
from logmq.limits import JOB_REFUSERS_MAX, REFUSALS_MAX, REFUSED_JOBS_MAX
from logmq.records.records import encode
from logmq.runtime.clock import Clock
from logmq.wire.job_refusals import WAITED, Refusal, shape_of
from logmq.wire.jobs import JobId, records_of

_SKIPPED_JOBS_MAX = 100
"""`expire_values` looks at so many jobs more than it wants, since it skips those that are not parked."""


class _RefusedJob(NamedTuple):
    instances: tuple[int, ...]
    """The workers that have refused the job."""
    reason: str


class Refusals:
    """The refusals of one queue, and how long their jobs have waited. Not thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self.is_in_use = False
        """Whether any refusal may still be remembered."""
        self._clock = clock

        self._expiries_ms: dict[tuple[int, Refusal], int] = {}
        """When each refusal expires, by partition, so that the first job of each is offered again."""
        self._shapes: dict[str, str] = {}
        """The shapes that are refused as a whole, with the reasons."""
        self._jobs: OrderedDict[JobId, _RefusedJob] = OrderedDict()
        """The jobs that are refused for their values, in the order in which they are offered again."""

        self._waiting_since: defaultdict[int, JobList] = defaultdict(JobList)
        """By partition, the jobs that wait, each with the `_counted_ms` at which it began to."""
        self._snoozed_until_ms = 0
        """When the last snooze of a refused job ends."""
        self._uncounted_ms = 0
        """The total time before then in which no refused job was snoozed."""

    def add(self, id: JobId, refusal: Refusal, delay_ms: int, reason: str) -> None:
        """Note that a worker has refused a job, and snoozes it for `delay_ms`. Beyond `REFUSALS_MAX`, nothing is noted.

        A refusal of the whole shape lasts as long as that snooze.
        """
        if len(self._expiries_ms) >= REFUSALS_MAX:
            return
        self.is_in_use = True
        now_ms = self._clock.now_ms()
        # Jobs count as waiting only while some refused job is snoozed. Leave out any time since the last snooze ended.
        self._uncounted_ms += max(0, now_ms - self._snoozed_until_ms)
        self._snoozed_until_ms = max(self._snoozed_until_ms, now_ms + delay_ms)
        self.note_waiting(id.partition, [id.offset])

        if not refusal.covers_shape:
            self._add_job(id, refusal.instance, reason)
            return
        # The reasons share a budget, so the more there are, the shorter a new one is cut.
        self._shapes[refusal.shape] = shortened(reason, job_count=len(self._shapes) + 1)
        if not self._is_in_force(id.partition, refusal):  # it is not renewed, or new jobs would keep it for ever
            self._expiries_ms[id.partition, refusal] = now_ms + delay_ms

    def _add_job(self, id: JobId, instance: int, reason: str) -> None:
        """Note that a worker has refused a job for its values, unless a limit on such refusals is reached."""
        instances = {instance, *self._refusers_of(id)}
        has_room = id in self._jobs or len(self._jobs) < REFUSED_JOBS_MAX
        if has_room and len(instances) <= JOB_REFUSERS_MAX:
            self._jobs[id] = _RefusedJob(tuple(sorted(instances)), shortened(reason, len(self._jobs) + 1))

    def _refusers_of(self, id: JobId) -> tuple[int, ...]:
        """The instances of the workers that have refused a job for its values."""
        return self._jobs[id].instances if id in self._jobs else ()

    def _is_in_force(self, index: int, refusal: Refusal) -> bool:
        """Whether a worker's refusal of a shape is known for a partition, and has not expired."""
        return self._expiries_ms.get((index, refusal), 0) > self._clock.now_ms()

    def key_of(self, id: JobId, task: str, value: bytes | None) -> ParkingKey:
        """The key under which a job with this task and message value would be parked.

        The key has the job's shape only if that shape or the job itself was refused. It does not depend on the worker
        that asks, or workers would move the job between keys.
        """
        shape = shape_of(value) if self._shapes or id in self._jobs else ""
        if id in self._jobs or shape in self._shapes:
            return ParkingKey(task, shape, self._refusers_of(id))
        return ParkingKey(task)

    def refuses(self, instance: int, index: int, key: ParkingKey) -> bool:
        """Whether a worker has refused the jobs of a partition with this key, for their values or for their shape."""
        return instance in key.refused_by or self._is_in_force(index, Refusal(instance, key.shape, covers_shape=True))

    def reason_for(self, id: JobId, key: ParkingKey) -> str:
        """What a worker has said about a parked job, or about another of its shape. It may be empty."""
        return self._jobs[id].reason if id in self._jobs else self._shapes.get(key.shape, "")

    # -- how long jobs have waited -------------------------------------------------------------------------------------

    def _counted_ms(self) -> int:
        """A clock that runs only while a refused job is snoozed. It stops in a queue that is paused or unserved."""
        return min(self._clock.now_ms(), self._snoozed_until_ms) - self._uncounted_ms

    def note_waiting(self, index: int, offsets: list[int]) -> None:
        """Start to count how long these jobs wait for other code, unless that is being counted already."""
        since = self._waiting_since[index]
        counted_ms = self._counted_ms()
        for offset in offsets:
            if since.get(offset) is None:
                since.put(offset, counted_ms, attempts=0)

    def with_waits(self, index: int, messages: Selection) -> bytes:
        """Encode messages for a worker, with the header `WAITED` on each job that has waited for other code.

        The worker fails a job that has waited for too long.
        """
        since = self._waiting_since[index]
        if not any(map(since.get, messages.found)):
            return messages.data()
        batches = []
        for record in records_of(messages.data()):
            headers = record.headers
            entry = since.get(record.offset)
            if entry is not None:
                _, since_ms, _ = entry
                waited_ms = max(0, self._counted_ms() - since_ms)
                headers = (*headers, (WAITED, b"%d" % waited_ms))
            batches.append(encode([replace(record, headers=headers)]))
        return b"".join(batches)

    # -- forgetting ----------------------------------------------------------------------------------------------------

    def forget(self, index: int, offsets: list[int]) -> None:
        """Forget jobs that have run or ended. One that is refused later waits anew."""
        self._waiting_since[index].remove(sorted(offsets))
        for offset in offsets:
            self._jobs.pop(JobId(index, offset), None)

    @property
    def value_count(self) -> int:
        """How many jobs are refused for their values."""
        return len(self._jobs)

    def expire_values(self, count: int, is_parked: Callable[[JobId], object]) -> list[JobId]:
        """Forget the oldest refusals of values for up to `count` parked jobs, and return those jobs.

        A job that is not parked, as during its snooze, keeps its refusal, so that a worker that can run it gets it
        first.
        """
        expired: list[JobId] = []
        for id in list(islice(self._jobs, count + _SKIPPED_JOBS_MAX)):
            if len(expired) == count:
                break
            if is_parked(id):
                del self._jobs[id]
                expired.append(id)
            else:
                self._jobs.move_to_end(id)  # so that it does not keep the next calls from reaching the others
        return expired

    def is_waiting(self, id: JobId) -> bool:
        """Whether a job was refused, and has neither run nor failed since."""
        return self._waiting_since[id.partition].get(id.offset) is not None

    def forget_jobs(self) -> None:
        """Forget all refused jobs, but not the refused shapes. After a purge or a seek, any job may be gone."""
        self._waiting_since.clear()
        self._jobs.clear()

    def tidy(self, parked: Iterable[ParkingKey]) -> None:
        """Drop the refusals that have expired, and the shapes that neither a refusal nor a key in `parked` has."""
        now_ms = self._clock.now_ms()
        self._expiries_ms = {one: expiry_ms for one, expiry_ms in self._expiries_ms.items() if expiry_ms > now_ms}
        needed = {key.shape for key in parked} | {refusal.shape for _, refusal in self._expiries_ms}
        self._shapes = {shape: reason for shape, reason in self._shapes.items() if shape in needed}
        self.is_in_use = bool(self._expiries_ms) or any(jobs.count for jobs in self._waiting_since.values())
