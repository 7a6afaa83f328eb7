"""What the driver and the slots expect of each other. Slots decide nothing: they start, interrupt and report."""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import Protocol

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.handles import JobHandle
from logmq.api.worker.commands import Interruption
from logmq.api.worker.rules import JobRules
from logmq.api.worker.runner import Host, InterruptHooks
from logmq.api.worker.stacks import Stack


class SlotOwner(Host, Protocol):
    """The driver, as the slots see it. Only `step` and the `on_` methods have to be called on its event loop."""

    @property
    def handles(self) -> Mapping[str, JobHandle]:
        """The handle through which jobs reach the broker, for each of the worker's groups."""

    @property
    def is_aborted(self) -> bool:
        """Whether the grace period was cut short."""

    def is_stopping(self) -> bool:
        """Whether the worker starts no more jobs."""

    def abort(self) -> None:
        """Stop without a grace period."""

    def on_ended(self, *attempts: Attempt) -> None:
        """Report that the handlers of these jobs have ended, and that the jobs have their outcomes.

        The slots have to report the end of an abandoned job too.
        """

    def on_timed(self, attempt: Attempt, *, is_timed: bool) -> None:
        """Suspend a job's time limit, or with `is_timed` start it again."""

    def step(self) -> None:
        """Let the worker reconsider its decisions, because `free_count` or `are_available` has changed."""


class Slots(ABC):
    """The places in which the jobs of one worker run. The driver calls them on its event loop.

    `machine.SlotStatus` describes the members that have defaults here.
    """

    clean_up_s: float = 0
    release_s: float = 0

    def __init__(self) -> None:
        self.hooks: dict[Attempt, InterruptHooks] = {}
        """The hooks that running jobs have set, from their own threads."""

    @abstractmethod
    def start(self, attempt: Attempt, rules: JobRules) -> None:
        """Start a job, and report its end with `on_ended`."""

    @abstractmethod
    def interrupt(self, attempt: Attempt, interruption: Interruption) -> None:
        """Ask a job to end, if these slots have a way to do so. The job may have ended already."""

    @abstractmethod
    def abandon(self, attempt: Attempt) -> None:
        """End a job that the worker has given up, if there is a way."""

    def stack(self, attempt: Attempt) -> Stack:
        """The frames in which a job is running now, for the error after its time limit. By default, there are none."""
        return []

    def problem(self) -> str:
        """In words for the operator, why no slot can be used; empty if some can."""
        return ""

    def free_count(self, unused_count: int) -> int:
        """How many of the `unused_count` slots can take a job now. By default, all can."""
        return unused_count

    def are_available(self) -> bool:
        """Whether waiting jobs can expect a slot. By default they can, since slots do not fail."""
        return True

    def runs_in_parallel(self, attempt: Attempt) -> bool:
        """Whether a job has a thread or a process of its own. By default, jobs share an event loop."""
        return False

    def take_held_up_s(self, attempt: Attempt) -> float:
        """Return for how long other jobs have held a job up since the last call, as its hooks say; 0 without hooks."""
        hooks = self.hooks.get(attempt)
        return 0 if hooks is None else hooks.take_held_up_s()


class SupervisedSlots(Slots):
    """Slots that the caller of `work` creates and replaces on its own thread, since that blocks."""

    @abstractmethod
    def opened(self) -> AbstractContextManager[object]:
        """On the caller's thread: the block in which the worker runs."""

    @abstractmethod
    def supervise(self) -> None:
        """On the caller's thread: look after the slots until `end`. It is called again after an exception."""

    @abstractmethod
    def end(self) -> None:
        """Note that there will be no more jobs, and make `supervise` return. This is called on the event loop."""
