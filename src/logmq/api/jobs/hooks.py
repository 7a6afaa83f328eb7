"""Where tracing and error reporting observe running jobs. observing.py calls these hooks."""

from contextlib import AbstractContextManager
from typing import Any

from logmq.api.jobs.attempt import Attempt


class JobHooks:
    """Observes the jobs that `work` runs, and the failures of all jobs. By default each hook does nothing."""

    def scope(self, attempt: Attempt) -> AbstractContextManager[object] | None:
        """A block around an attempt, including the report of its failure."""
        return None

    def running(self, job: Any) -> AbstractContextManager[object] | None:
        """A block around the call of the handler."""
        return None

    def failed(self, error: BaseException, tags: dict[str, str]) -> None:
        """An attempt has failed with this error."""

    def killed(self, attempt: Attempt, group: str, error: Exception, duration_s: float) -> None:
        """In the parent: a job's process has crashed or was killed, so its `running` block has never ended."""

    def reports_failures(self) -> bool:
        """Whether `failed` has an effect in this process. If not in a child, the parent is told of its failures."""
        return False

    def flush(self) -> None:
        """Send what is buffered, since this worker process may soon be killed. For any thread."""
