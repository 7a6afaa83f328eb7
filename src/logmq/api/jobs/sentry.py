"""Reports failed jobs to Sentry, if the program has set it up. LogMQ never imports it.

Logging is not enough: sentry-sdk 3 makes no events of log records. Nor is a new context for each job, since Sentry's
scopes are mutable objects that copies of a context share.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Any

from logmq.api.jobs.hooks import JobHooks

if TYPE_CHECKING:
    from logmq.api.jobs.attempt import Attempt

_FRAME = re.compile(r'^  File "(?P<path>.+)", line (?P<line>\d+) in (?P<function>.+)$', re.MULTILINE)
"""A line of a stack as `faulthandler` writes it. Python offers the stack of a crash in no other form."""
_WORKER_DIRECTORY = Path(__file__).parents[1] / "worker"


class SentryHooks(JobHooks):
    """These do nothing until the program has called `sentry_sdk.init`."""

    def scope(self, attempt: Attempt) -> AbstractContextManager[None] | None:
        """A block whose events name the job, and whose user, tags and breadcrumbs end with it."""
        if sdk := _sdk():
            return _isolated(sdk, attempt)
        return None

    def failed(self, error: BaseException, tags: dict[str, str]) -> None:
        """Make an event of an exception. If it is logged afterwards, Sentry drops the duplicate."""
        if sdk := _sdk():
            sdk.capture_exception(error, tags=tags)

    def killed(self, attempt: Attempt, group: str, error: Exception, duration_s: float) -> None:
        """The error has no traceback, so give its event the frames of the stack in its note."""
        if (sdk := _sdk()) and (frames := _frames_in(getattr(error, "__notes__", []))):
            sdk.get_isolation_scope().add_event_processor(partial(_with_frames, error, frames))

    def reports_failures(self) -> bool:
        """Whether this process reports to Sentry."""
        return _sdk() is not None

    def flush(self) -> None:
        """Wait briefly until the events have been sent."""
        if sdk := _sdk():
            sdk.flush()


def _sdk() -> Any:
    """The module, if it is of version 2 or later and has been initialised."""
    sdk = sys.modules.get("sentry_sdk")
    if sdk is not None and hasattr(sdk, "is_initialized") and sdk.is_initialized():
        return sdk
    return None


def _frames_in(notes: list[str]) -> list[dict[str, object]]:
    """The calls that the job has made, the outermost first."""
    innermost_first = _FRAME.finditer("\n".join(notes))
    of_job = takewhile(lambda frame: not _calls_jobs(Path(frame["path"])), innermost_first)
    return [
        {"abs_path": path, "filename": path, "lineno": int(line), "function": function}
        for path, line, function in reversed([frame.groups() for frame in of_job])
    ]


def _calls_jobs(path: Path) -> bool:
    """The worker's code for databases is called by jobs."""
    return path.is_relative_to(_WORKER_DIRECTORY) and not path.is_relative_to(_WORKER_DIRECTORY / "databases")


def _with_frames(error: Exception, frames: list[dict[str, object]], event: Any, hint: Any) -> Any:
    if "exc_info" in hint and hint["exc_info"][1] is error:
        event["exception"]["values"][-1]["stacktrace"] = {"frames": frames}
    return event


@contextmanager
def _isolated(sdk: Any, attempt: Attempt) -> Iterator[None]:
    with sdk.isolation_scope() as scope:
        scope.clear_breadcrumbs()
        scope.set_new_propagation_context()
        job_id = f"{attempt.partition}-{attempt.record.offset}"
        scope.set_context("job", {"topic": attempt.topic, "id": job_id, "attempt": attempt.number})
        if fields := attempt.log_fields():
            scope.set_transaction_name(fields["task"], source="task")
            scope.set_tag("logmq.task", fields["task"])
            scope.set_tag("logmq.job", fields["job"])
        yield
