"""Applies the acknowledgements of workers to their queues, and waits until they are stored."""

from collections.abc import Mapping, Sequence
from itertools import groupby

from msgspec.structs import replace

from logmq.broker.queues.coordination.directory import Directory
from logmq.broker.queues.core import acknowledgements
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.storing.state_log import StateLog
from logmq.errors import (
    LogMQError,
)
from logmq.wire.jobs import LOCK_AND_OUTCOME, Ack, Outcome


class Acks:
    """The acknowledgements that reach one coordinator. core/acknowledgements.py checks each one."""

    def __init__(self, log: StateLog, directory: Directory) -> None:
        self._log = log
        self._directory = directory

    async def acknowledge(self, group: str, worker: str, acks: Sequence[Ack]) -> list[LogMQError | None]:
        """Apply acknowledgements, and return the error of each. Durability: when it returns. Raises: Unavailable."""
        failing: list[ServedQueue] = []  # `apply` adds the queues in which these acknowledgements make dead letters
        errors = self.apply(group, worker, acks, failing)

        # While tasks keep arriving, acknowledgements can share the commit of the next task, which saves a commit.
        if acks and not (failing or any(errors)):
            last = acks[-1]
            senders = self._directory.queues[group, last.topic].senders  # the producers of the queue's tasks
            if senders.will_commit_soon(last):
                await senders.share_commit(last.partition)
                return errors
        await self.store(failing)
        return errors

    async def store(self, failing: list[ServedQueue]) -> None:
        """Wait until acknowledgements are durable, and their dead letters are stored. Raises: Unavailable."""
        await self._log.flush()  # also for a refusal: a client may take "already finished" for a confirmation
        for served in failing:
            await served.dead_letters.wait()

    def apply(
        self, group: str, worker: str, acks: Sequence[Ack], failing: list[ServedQueue]
    ) -> list[LogMQError | None]:
        """Apply acknowledgements in memory, without waiting until they are stored. Returns the error of each, or None.

        The queues in which they make dead letters are added to `failing`.
        """
        if len(acks) == 1:
            return [self._apply(group, worker, acks[0], failing)]
        errors: list[LogMQError | None] = []
        for _, neighbors in groupby(acks, key=LOCK_AND_OUTCOME):
            alike = list(neighbors)
            if self._apply_together(group, worker, alike):
                errors += [None] * len(alike)
            else:
                errors += [self._apply(group, worker, ack, failing) for ack in alike]
        return errors

    def _apply_together(self, group: str, worker: str, alike: list[Ack]) -> bool:
        """Apply acknowledgements with the same lock and outcome as a single one, and return whether that has worked.

        If not, none has been applied, and the caller applies them one by one.
        """
        merged = _merged(alike)
        if merged is None:
            return False
        # An acknowledgement with a result names exactly one job.
        results = {ack.offsets[0]: ack.json for ack in alike if ack.json is not None}
        if 0 < len(results) < len(alike):  # only some have results
            return False
        # Finishing or returning jobs makes no dead letters, so `failing` stays empty.
        return self._apply(group, worker, merged, failing=[], results=results) is None

    def _apply(
        self, group: str, worker: str, ack: Ack, failing: list[ServedQueue], results: Mapping[int, bytes] | None = None
    ) -> LogMQError | None:
        """Apply all of an acknowledgement or none of it, and return its error or None.

        If it makes dead letters, its queue is added to `failing`. `results` has the results of merged acknowledgements,
        by offset.
        """
        try:
            served = self._directory.find(group, ack.topic)
            served.queue.advance()
            failed_before = served.queue.counters.failed
            acknowledgements.acknowledge(served.queue, worker, ack, results)
        except LogMQError as error:
            return error
        if served.queue.counters.failed > failed_before:
            failing.append(served)
        return None


def _only_returns(ack: Ack) -> bool:
    """Whether an acknowledgement that returns jobs asks for nothing else."""
    return not (ack.duration_ms or ack.is_snooze or ack.is_interrupted) and ack.json is None


def _merged(alike: list[Ack]) -> Ack | None:
    """One acknowledgement in place of several, without their results, if they finish or return different jobs."""
    outcome = alike[0].outcome
    are_simple_returns = outcome is Outcome.RETURN and all(map(_only_returns, alike))
    if len(alike) == 1 or not (outcome is Outcome.DONE or are_simple_returns):
        return None

    offsets: list[int] = []
    ran_ms: list[int] = []  # how long each job has run, if its worker says so
    for ack in alike:
        # A saved bookmark (`builds_on`) and differing outboxes have to be handled job by job.
        if ack.builds_on or ack.outboxes != alike[0].outboxes:
            return None
        offsets += ack.offsets
        ran_ms += ack.ran_ms

    has_repeats = len(set(offsets)) < len(offsets)
    lacks_some_times = len(ran_ms) not in {0, len(offsets)}
    if has_repeats or lacks_some_times:
        return None
    return replace(alike[0], offsets=offsets, json=None, ran_ms=ran_ms)
