"""What the driver and a source expect of each other. Both run on one event loop."""

from collections.abc import Callable
from typing import Protocol

from logmq.api.jobs.attempt import Attempt
from logmq.api.jobs.handles import JobHandle
from logmq.api.worker.machine import SourceStatus
from logmq.wire.jobs import Prefetch


class SourceListener(Protocol):
    """The driver, as a source sees it."""

    def on_delivered(self, attempts: list[Attempt]) -> None:
        """Accept jobs that have arrived from the broker."""

    def on_cancelled(self, attempt: Attempt) -> None:
        """Interrupt or give back a delivered job that a user has cancelled."""

    def on_closed(self) -> None:
        """Stop the worker, because the source has stopped without being told to."""

    def step(self) -> None:
        """Let the worker reconsider its decisions, because the source's status has changed."""

    def expects_outcome(self) -> bool:
        """Whether a job is about to end, so that the outcomes so far should wait for it."""

    def is_well_stocked(self) -> bool:
        """Whether so many jobs are prefetched that outcomes can wait for more to share their request."""

    def prefetch_offer(self, group: str) -> Prefetch | None:
        """The offer to prefetch jobs of a group beyond the credit, for a request that is sent now, if any."""

    def problem(self) -> str:
        """Why the worker can run no job at all; empty if it can, or is only busy."""

    def on_missed_turn(self, group: str) -> None:
        """Note that a group's credit was withdrawn while the broker was reading jobs for that group."""

    def on_round_trip(self, duration_s: float) -> None:
        """Note how long the broker took to confirm an outcome."""


class Source(SourceStatus, Protocol):
    """Takes the jobs of one group, renews their locks, and sends their outcomes."""

    group: str
    handle: JobHandle
    """For the jobs that choose their outcome themselves."""
    call_soon: Callable[[Callable[[], object]], object]
    """Reaches the event loop from any thread. Raises: ClientClosed."""

    def attach(self, listener: SourceListener) -> None:
        """Set the listener to which the source reports. This is called before all other methods."""

    def set_credit(self, count: int) -> None:
        """Ask the broker for up to `count` jobs, beyond those that have been delivered."""

    async def supply(self, *, outlasts_outages: bool) -> None:
        """Deliver jobs as the credit allows, until `end_supply` or `stop`. Raises: TimedOut; final errors."""

    def end_supply(self) -> None:
        """Make `supply` return."""

    async def take_once(self) -> bool:
        """Deliver jobs that are ready now. Returns whether there were any. Raises: as `supply`."""

    def send_time_limits(self, attempts: list[Attempt]) -> None:
        """Tell the broker that these jobs start now."""

    def submit(self, attempt: Attempt) -> None:
        """Send a job's outcome in the background, unless that has been done."""

    async def flush(self) -> None:
        """Wait for the answers to all outcomes. Raises: TimedOut."""

    def stop(self) -> None:
        """Take no more jobs."""

    async def close(self, *, is_hurried: bool) -> None:
        """Wait a limited time for the last answers, and disconnect."""
