"""What LogMQ adds to a Celery worker, where the interfaces of transports and backends are not enough.

Importing this module connects it to Celery's signals. It changes only tasks whose broker or backend is LogMQ.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from celery import signals

from logmq.celery.errors import waiting_out_outages

if TYPE_CHECKING:
    from celery.worker.request import Request


def _enable_mingle_and_gossip(**_: Any) -> None:
    """Celery lets workers talk to each other only over the transports that it lists."""
    from celery.worker.consumer import Gossip, Mingle  # noqa: PLC0415 - only workers need it

    Mingle.compatible_transports.add("logmq")
    Gossip.compatible_transports.add("logmq")


def _on_task_received(request: Request, **_: Any) -> None:
    if _has_our_backend(request):
        request.execute_using_pool = partial(_execute, request)


def _has_our_backend(request: Request) -> bool:
    return hasattr(request.task.backend, "resume_chord")


def _execute(request: Request, pool: Any, **options: Any) -> Any:
    """Use the method of the base class, since the one that Celery generates ignores its argument `pool`."""
    from celery.worker.request import Request  # noqa: PLC0415 - only workers need it

    del request.execute_using_pool  # a reference cycle
    return Request.execute_using_pool(request, _Execution(request, pool), **options)


class _Execution:
    """Stands between one request and the pool."""

    def __init__(self, request: Request, pool: Any) -> None:
        self._request = request
        self._pool = pool

    def apply_async(self, trace: Callable[..., Any], **options: Any) -> Any:
        """Hand the task to the pool."""
        request = self._request
        may_be_skipped = request.delivery_info["redelivered"] and request.app.conf.worker_deduplicate_successful_tasks
        for name, resumes_chord in [
            ("callback", may_be_skipped),
            ("error_callback", True),
            ("timeout_callback", False),
        ]:
            options[name] = partial(self._report, options[name], resumes_chord)
        return self._pool.apply_async(trace, **options)

    def _report(self, callback: Callable[..., None], resumes_chord: bool, /, *args: Any, **kwargs: Any) -> None:
        """Tell the request how the task ended. If its process was lost, this stores the result in its place."""
        with waiting_out_outages():
            try:
                if resumes_chord and self._request.chord and _has_our_backend(self._request):
                    self._request.task.backend.resume_chord(self._request)
            finally:
                callback(*args, **kwargs)


signals.worker_init.connect(_enable_mingle_and_gossip)
signals.task_received.connect(_on_task_received)
