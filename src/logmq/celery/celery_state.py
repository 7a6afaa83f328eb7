"""What Celery is doing in this process. Nothing here imports Celery, because kombu may be used without it."""

import sys
from typing import Any


def worker_state() -> Any:
    """The module `celery.worker.state`, or None if this process has no worker."""
    return sys.modules.get("celery.worker.state")


def running_request() -> Any:
    """The request of the task that a worker is running on this thread, or None."""
    task = getattr(sys.modules.get("celery"), "current_task", None)
    return task.request if task and not (task.request.called_directly or task.request.is_eager) else None


def is_in_task() -> bool:
    """Whether a worker is running a task on this thread."""
    return running_request() is not None


def is_terminating() -> bool:
    """Whether the worker has begun a cold shutdown. Celery sets the flag to True or to an exit code, which may be 0."""
    flag = getattr(worker_state(), "should_terminate", None)
    return flag is not None and flag is not False


def waiting_task_count() -> int:
    """The tasks that the worker has received and not yet started."""
    state = worker_state()
    return 0 if state is None else len(state.reserved_requests) - len(state.active_requests)


def started_task_count() -> int:
    """The tasks that the worker has started so far."""
    state = worker_state()
    return 0 if state is None else int(state.all_total_count[0])
