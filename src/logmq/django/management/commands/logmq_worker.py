"""`manage.py logmq_worker`: runs the tasks of a `TaskBackend`."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import BaseCommand, CommandError
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, DEFAULT_TASK_QUEUE_NAME, task_backends
from django.tasks.exceptions import InvalidTaskBackend

import logmq
from logmq.api.session.handles import GRACE_PERIOD_S
from logmq.api.work.options import work_options
from logmq.api.work.threads import ThreadExecutor
from logmq.django.attempt import run_job
from logmq.django.backend import TaskBackend

_CLEAN_UP_S = 5.0
"""How long an attempt has to store its failure after the time limit. Its thread is then replaced."""


class Command(BaseCommand):
    """The worker."""

    help = "Run the tasks of a LogMQ backend, until SIGTERM or Ctrl-C."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Define the flags."""
        add = parser.add_argument
        seconds = dict[str, Any](type=float, metavar="SECONDS")
        add("--backend", default=DEFAULT_TASK_BACKEND_ALIAS, help="The backend's name in TASKS (default: %(default)s).")
        add("--queue", action="append", help="A queue to work on; can be repeated (default: all in QUEUES).")
        add("--concurrency", type=int, default=1, help="How many tasks run at once, on threads (default: 1).")
        add("--time-limit", **seconds, help="Fail a task that runs for longer than this.")
        add(
            "--grace-period",
            **seconds,
            default=GRACE_PERIOD_S,
            help="How long running tasks may take when the worker stops (default: %(default)s).",
        )
        add("--timeout", **seconds, help="Exit after this long without a task. With 0, exit as soon as none can start.")

    def handle(self, **flags: Any) -> None:
        """Work until there is a reason to stop. Raises: CommandError."""
        backend = _backend(flags["backend"])
        queues = _queues(backend, flags["queue"])
        namespace = backend._store.namespace
        topics = [namespace.topic("queue", queue) for queue in queues]
        passed = {name: flags[name] for name in ("concurrency", "time_limit", "grace_period", "timeout")}
        try:
            options = work_options(topics, namespace.name, **passed)
        except ValueError as error:
            raise CommandError(str(error)) from error
        queue_names = dict(zip(options.codecs, queues, strict=True))

        def handle_job(job: logmq.Job[bytes]) -> None:
            run_job(backend, queue_names[job.topic], executor, options, job)

        try:
            for queue in queues:
                backend._store.queue_topic(queue)
            if flags["verbosity"]:
                self.stdout.write(f"Working on {', '.join(queues)} at {backend._options.url.masked()}")
                self.stdout.flush()
            executor = ThreadExecutor(handle_job, options, topics[0], _CLEAN_UP_S)
            executor.run()
        except logmq.LogMQError as error:
            raise CommandError(str(error)) from error


def _backend(alias: str) -> TaskBackend:
    try:
        backend = task_backends[alias]
    except InvalidTaskBackend as error:
        raise CommandError(str(error)) from error
    if not isinstance(backend, TaskBackend):
        raise CommandError(f"TASKS[{alias!r}] uses {type(backend).__name__}, not logmq.django.TaskBackend")
    return backend


def _queues(backend: TaskBackend, named: list[str] | None) -> list[str]:
    """An empty `QUEUES` allows any name."""
    queues = sorted(set(named or backend.queues or [DEFAULT_TASK_QUEUE_NAME]))
    for queue in queues:
        if backend.queues and queue not in backend.queues:
            raise CommandError(f"unknown queue {queue!r}; QUEUES has {', '.join(sorted(backend.queues))}")
    return queues
