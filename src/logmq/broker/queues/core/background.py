"""Background work whose failure is noticed."""

import asyncio
from collections.abc import Awaitable, Callable

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.limits import QUEUE_RETRY_S

_log = logger(__name__)


class BackgroundWork:
    """Work that runs once at a time. If it raises, that is logged and shown as a problem, and it runs again.

    The work itself handles the errors that it expects. Not thread-safe.
    """

    __slots__ = ("_activity", "_owner", "_problems", "_task", "_work")

    def __init__(self, activity: str, work: Callable[[], Awaitable[None]], problems: Problems, owner: str = "") -> None:
        """`activity` says what the work does, as in "moving results", and `owner` for whom."""
        self._activity = activity
        self._owner = owner
        self._work = work
        self._problems = problems
        self._task: asyncio.Task[None] | None = None

    @property
    def _name(self) -> str:
        """The work and its owner, in words for messages."""
        return f"{self._activity} for {self._owner}" if self._owner else self._activity

    @property
    def is_running(self) -> bool:
        """Whether the work was started and has not ended."""
        return self._task is not None

    def start(self) -> None:
        """Run the work, unless it is running."""
        if self._task is None:
            self._task = asyncio.ensure_future(self._run())

    def cancel(self) -> None:
        """Stop the work. It can be started again."""
        if self._task is not None:
            self._task.cancel()
            self._task = None

    async def _run(self) -> None:
        """Run the work until it ends without an exception. An exception is a bug, which is reported and retried."""
        has_failed = False
        while True:
            try:
                await self._work()
                break
            except Exception as error:
                message = f"{self._name} has failed and is being retried; please report this bug: {error!r}"
                if not has_failed:  # only once, or the retries would fill the log
                    _log.exception("%s", message)
                has_failed = True
                self._report(message)
            await asyncio.sleep(QUEUE_RETRY_S)
        self._task = None

    def _report(self, message: str) -> None:
        """Report a problem until this run of the work ends. For endless work, that is when the queue is closed."""
        task = self._task
        self._problems.report(ProblemKind.QUEUE, message, self._name, lasts=lambda: self._task is task)
