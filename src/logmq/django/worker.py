"""Plans the worker of a `TaskBackend`, from the flags of `logmq_worker`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from django.core.management.base import CommandError
from django.tasks import DEFAULT_TASK_QUEUE_NAME, task_backends
from django.tasks.exceptions import InvalidTaskBackend
from django.utils.module_loading import import_string

from logmq.api.task_queue.command import flag_name, work_arguments
from logmq.api.task_queue.worker import (
    Work,
    listing_limits,
    listing_schedules,
    listing_single_attempts,
    task_work_options,
)
from logmq.api.worker.contexts import Lifespan
from logmq.api.worker.shared_loop.loops import LoopOptions
from logmq.django.attempt import CLEAN_UP_S, TaskRunner, rules_of
from logmq.django.backend import TaskBackend
from logmq.django.declared import Declarations
from logmq.django.environment import import_task_modules, imported_task_modules, load_project, project_lifespan
from logmq.django.options import OTHER_TASKS
from logmq.errors import LogMQError

if TYPE_CHECKING:
    from logmq.api.outbox.relay import Relay


class _Project(NamedTuple):
    """The worker's `Application`."""

    backend: TaskBackend
    queue_names: dict[str, str]
    """By topic."""

    def prepare(self, client: object, topic: str, *, is_recreated: bool = False) -> None:
        self.backend._store.queue_topic(self.queue_names[topic])

    def declarations(self, *_: object) -> list[Declarations]:
        return [Declarations(self.backend)]

    def relays(self, _: object) -> list[Relay]:
        outbox = self.backend._outbox
        return [] if outbox is None else [outbox.relay()]


def plan_backend_work(backend: TaskBackend, queues: list[str], flags: dict[str, Any]) -> Work:
    """Check the flags. Raises: CommandError."""
    namespace = backend._store.namespace
    queue_names = {namespace.topic("queue", queue).name: queue for queue in queues}
    arguments = work_arguments(flags)
    arguments["lifespan"] = _lifespan(backend)
    try:
        options = task_work_options(queue_names, namespace.name, arguments, flag_name)
    except ValueError as error:
        raise CommandError(str(error)) from error

    loop_options = LoopOptions(
        is_shared=flags["event_loop"] != "own",
        is_concurrent=flags["concurrency"] > 1,
        time_limit_s=options.time_limit_s,
    )
    plan = options.plan
    runner = TaskRunner(
        backend.alias, queue_names, plan.name, options.time_limit_s, loop_options, plan.profile.instance
    )
    if options.processes is not None:
        import_task_modules()
    prepare_child = partial(load_project, imported_task_modules())
    options = options._replace(prepare_child=prepare_child, on_killed=runner.on_killed, clean_up_s=CLEAN_UP_S)
    if limits := backend._options.attempts_max:
        options = options._replace(rules_of=partial(rules_of, limits), fewest_attempts=min(limits.values()))
        single_attempt = [task for task, count in limits.items() if count == 1]
        options = listing_single_attempts(options, None if OTHER_TASKS in single_attempt else single_attempt)
    options = listing_limits(options, {task: limit.name for task, limit in backend._options.task_limits.items()})
    options = listing_schedules(options, Declarations(backend).schedules)
    return Work(runner.run, options, application=_Project(backend, queue_names))


def _lifespan(backend: TaskBackend) -> Lifespan:
    """Children import the project's function by its path. Raises: CommandError."""
    if (path := backend._options.lifespan_path) is not None:
        try:
            import_string(path)
        except ImportError as error:
            raise CommandError(f"cannot import the LIFESPAN {path}: {error}") from error
    return partial(project_lifespan, path)


def checked_backend(alias: str) -> TaskBackend:
    """The backend with this name in TASKS. Raises: CommandError."""
    try:
        backend = task_backends[alias]
    except InvalidTaskBackend as error:
        raise CommandError(str(error)) from error
    if not isinstance(backend, TaskBackend):
        raise CommandError(f"TASKS[{alias!r}] uses {type(backend).__name__}, not logmq.django.TaskBackend")
    if errors := backend.check():  # `call_command` skips the system checks
        raise CommandError("\n".join(error.msg for error in errors))
    return backend


def chosen_queues(backend: TaskBackend, named: list[str] | None) -> list[str]:
    """An empty `QUEUES` allows any name. A queue that has left it can still be drained."""
    queues = sorted(set(named or backend.queues or [DEFAULT_TASK_QUEUE_NAME]))
    for queue in queues:
        if backend.queues and queue not in backend.queues and not _exists(backend, queue):
            raise CommandError(f"unknown queue {queue!r}; QUEUES has {', '.join(sorted(backend.queues))}")
    return queues


def _exists(backend: TaskBackend, queue: str) -> bool:
    namespace = backend._store.namespace
    try:
        return namespace.topic("queue", queue).name in namespace.log.topics()
    except LogMQError as error:
        raise CommandError(f"unknown queue {queue!r}, which the broker cannot be asked about: {error}") from error


def is_backend(alias: str) -> bool:
    """Whether TASKS has a backend of LogMQ with this name."""
    return alias in task_backends.settings and isinstance(task_backends[alias], TaskBackend)
