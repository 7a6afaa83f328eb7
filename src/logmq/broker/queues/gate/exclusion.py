"""Exclusive keys: each admits one job at a time, in the order in which the jobs became due.

A job keeps its key until it ends, also through its retries. Only a job that key order holds up lends its key to a later
job, because the job that it is behind may need the same key.
"""

from collections.abc import Callable, Iterator

from logmq.broker.queues.gate.jobs import DueJob, Source, Sources
from logmq.broker.queues.gate.lines import Holders, Lines, Waiter
from logmq.broker.queues.state.changes import FactsSet
from logmq.broker.queues.state.fact_lists import KeptKeys

_RETRY, _UNSTARTED = 0, 1
"""The ranks in a line. A job that has used an attempt is in line only if it has lent its key."""


class Exclusion:
    """The exclusive keys of a group. Not thread-safe."""

    def __init__(self, sources: Sources) -> None:
        self.lines = Lines()
        self.holders = Holders()
        self._sources = sources
        self._freed: dict[int, None] = {}
        """The keys that may be free while jobs wait for them. `grant` looks at them."""
        self._unlendable = set[int]()
        """The keys that no job in line can borrow, until a job joins that line or any job ends."""

    # -- jobs come and go ----------------------------------------------------------------------------------------------

    def add(self, source: Source, holding: list[int]) -> None:
        """Enter jobs that have got their keys before, as the queue's state says."""
        for offset, key in source.jobs.cleared.exclusive_keys(holding):  # without the jobs that have none
            self.holders.add(key, source.number, offset)

    def withdraw(self, source: Source, offsets: list[int]) -> None:
        """Take jobs out of their lines, and free the keys that they hold. The jobs will ask again."""
        for offset, key in source.jobs.cleared.exclusive_keys(offsets):
            self._take_out(key, source, offset)

    def remove(self, source: Source, offsets: list[int]) -> None:
        """Forget jobs that are about to end, and free their keys. The queue's state must still have the jobs."""
        self._unlendable.clear()  # a job in line may have been behind one of these in key order
        self.withdraw(source, offsets)

    def _take_out(self, key: int, source: Source, offset: int) -> None:
        """Take a key from a job that holds it, or else take the job out of the key's line."""
        was_holder = self.holders.remove(key, source.number, offset)
        if not was_holder:
            self.lines.remove(key, source.number, offset)
        if key in self.lines.keys:  # other jobs may be waiting for it
            self._freed[key] = None

    # -- getting a key -------------------------------------------------------------------------------------------------

    def ask(self, asking: list[tuple[DueJob, int]]) -> list[DueJob]:
        """Let due jobs, each with its key, ask for that key. Returns those that get it; the others get in line."""
        waiters = []
        for job, key in asking:
            waiter = Waiter(key, _rank(job.attempts), job.due_ms, job.source.number, job.offset)
            waiters.append((waiter, job))

        granted = []
        joining: list[Waiter] = []
        for waiter, job in sorted(waiters):
            follows_new_waiter = bool(joining) and joining[-1].key == waiter.key  # not in `lines` yet
            if follows_new_waiter or waiter.key in self.lines.keys or self.holders.count(waiter.key):
                joining.append(waiter)
                self._unlendable.discard(waiter.key)
            else:
                self.holders.add(waiter.key, waiter.source_number, waiter.offset)
                granted.append(job)
        self.lines.add(joining)
        return granted

    def grant(self) -> list[DueJob]:
        """Give each key that has become free to the first job in its line, and return those jobs."""
        granted = []
        while self._freed:
            key, _ = self._freed.popitem()
            while waiter := self.lines.first(key):
                if self.holders.count(key):  # the key is not free, or this loop has just given it away
                    break
                self.lines.remove(key, waiter.source_number, waiter.offset)
                job = self._sources.job_in_line(waiter)
                if job is not None:  # otherwise it has left the gate or has a new due time, and is skipped
                    self.holders.add(key, waiter.source_number, waiter.offset)
                    granted.append(job)
        return granted

    def holder_before(self, source: Source, offset: int) -> tuple[Source, int] | None:
        """The source and the offset of another job that holds the exclusive key of the given job, if there is one."""
        for _, key in source.jobs.cleared.exclusive_keys([offset]):
            for holder in self.holders.of_key(key):
                job = (self._sources[holder.source_number], holder.offset)
                if job != (source, offset):
                    return job
        return None

    # -- lending a key -------------------------------------------------------------------------------------------------

    def note_reordered(self) -> None:
        """Note that key order holds up fewer jobs than before, so that more jobs may be able to borrow a key."""
        self._unlendable.clear()

    def lend_keys(self, is_held_up: Callable[[Source, int], bool]) -> Iterator[DueJob | None]:
        """Give the keys of the jobs that key order holds up to jobs that can use them.

        This yields each job that has borrowed a key, and None after each other small step, so that the caller can
        give other clients a turn. `is_held_up` takes the source and the offset of a key's holder.
        """
        for key in [key for key in self.lines.keys if key not in self._unlendable]:
            yield None
            if not self._lenders(key, is_held_up):
                continue
            self._unlendable.add(key)  # unless a borrower is found below
            for waiter in self.lines.of_key(key):
                job = self._sources.job_in_line(waiter)
                if job is None or job.is_follower:  # the entry is outdated, or key order holds up this job too
                    yield None
                    continue

                self._unlendable.discard(key)
                lenders = self._lenders(key, is_held_up)  # they may have changed since the last step
                if lenders:
                    self._lend(waiter, lenders)
                    yield job
                break  # a key has only one borrower

    def _lenders(self, key: int, is_held_up: Callable[[Source, int], bool]) -> list[tuple[Source, int]]:
        """The holders of a key if key order holds up all of them, and otherwise none.

        A key has several holders only if it was loaded like that from a stored state.
        """
        holders = [(self._sources[holder.source_number], holder.offset) for holder in self.holders.of_key(key)]
        return holders if all(is_held_up(*holder) for holder in holders) else []

    def _lend(self, borrower: Waiter, lenders: list[tuple[Source, int]]) -> None:
        """Give a key to a job in line. Its holders return to the gate, with times that put them first in that line."""
        key = borrower.key
        front_ms = min(self.lines.front_ms(key, _RETRY), self.lines.front_ms(key, _UNSTARTED))
        self.lines.remove(key, borrower.source_number, borrower.offset)
        self.holders.add(key, borrower.source_number, borrower.offset)

        for source, offset in lenders:
            queue, index = source
            self.holders.remove(key, source.number, offset)
            if source.jobs.kept_keys.has_key(offset):  # or it would still count as a holder while it is at the gate
                queue.apply(FactsSet(queue.state.number, index, {"kept_keys": KeptKeys.pack([offset], False)}))
            job = source.send_back(offset, max(0, front_ms - 1))
            self.lines.add([Waiter(key, _rank(job.attempts), job.due_ms, source.number, offset)])


def _rank(attempts: int) -> int:
    """A job's rank in a line. Retries go first."""
    return _RETRY if attempts else _UNSTARTED
