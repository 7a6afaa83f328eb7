"""The jobs of a queue that were cancelled lately, and the workers that still run some of them."""

from collections.abc import Callable, Iterable

from logmq.broker.queues.core.owner import StateOwner
from logmq.broker.queues.state.changes import FactsSet
from logmq.broker.queues.state.job_list import Columns
from logmq.broker.queues.state.state import QueueState
from logmq.runtime.clock import Clock
from logmq.wire.jobs import CancelledJob, JobId


class CancelledJobs:
    """Remembers cancellations for as long as results are kept. Not thread-safe."""

    def __init__(self, state: QueueState, owner: StateOwner, clock: Clock, retention_ms: Callable[[], int]) -> None:
        self._state = state
        self._owner = owner
        self._clock = clock
        self._retention_ms = retention_ms
        self._still_running: dict[str, dict[JobId, int]] = {}
        """By worker, the jobs that were cancelled while it ran them, with their tokens. Some may have ended since."""

        for index, jobs in state.partitions.items():  # a loaded state may have cancelled jobs that still run
            if jobs.cancellations.count:
                self._note_attempts(index, filter(jobs.cancellations.get, jobs.running))

    def __contains__(self, id: JobId) -> bool:
        """Whether a job is known to have been cancelled."""
        jobs = self._state.partitions.get(id.partition)
        return jobs is not None and jobs.cancellations.get(id.offset) is not None

    def add(self, index: int, offsets: list[int]) -> None:
        """Store that the jobs at these ascending offsets are cancelled, and note which workers still run any."""
        if offsets:
            jobs = Columns()
            jobs.append_run(offsets, self._clock.now_ms() + self._retention_ms())  # the time at which to forget them
            self._owner.apply(FactsSet(self._state.number, index, {"cancellations": jobs.pack()}))
            self._note_attempts(index, offsets)

    def _note_attempts(self, index: int, offsets: Iterable[int]) -> None:
        """Note which workers run any of these cancelled jobs."""
        running = self._state.partitions[index].running
        for offset in offsets:
            lock = running.get(offset)
            if lock is not None:
                worker = lock.workers.get(offset, lock.worker)  # `workers` is filled only if several share the lock
                self._still_running.setdefault(worker, {})[JobId(index, offset)] = lock.token

    def held_by(self, worker: str) -> list[CancelledJob]:
        """The cancelled jobs that a worker still holds. Those whose attempts have ended are forgotten here."""
        attempts = self._still_running.get(worker, {})
        ended = [id for id, token in attempts.items() if not self._state.is_running(id, token)]
        for id in ended:
            del attempts[id]
        return [CancelledJob(self._state.topic, token, id.offset) for id, token in attempts.items()]

    def forget_old(self, now_ms: int) -> None:
        """Forget the cancellations whose time is up, except those of running jobs."""
        for worker in list(self._still_running):
            if not self.held_by(worker):  # which also drops the attempts that have ended
                del self._still_running[worker]

        for index, jobs in self._state.partitions.items():
            while jobs.cancellations.wake_ms() <= now_ms:
                expired = jobs.cancellations.pop_due(now_ms).offsets
                self.add(index, [offset for offset in expired if offset in jobs.running])  # remember those anew
