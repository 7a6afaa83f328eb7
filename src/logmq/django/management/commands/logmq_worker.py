"""`manage.py logmq_worker`: runs the tasks of a `TaskBackend`."""

from __future__ import annotations

import os
from argparse import ArgumentParser, BooleanOptionalAction
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from django.apps import apps
from django.conf import settings
from django.core.management.base import BaseCommand, CommandError
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, DEFAULT_TASK_QUEUE_NAME, task_backends
from django.tasks.exceptions import InvalidTaskBackend
from django.utils.autoreload import get_child_arguments
from django.utils.module_loading import import_string

from logmq.api.task_queue.command import FLAGS, LOG_FLAGS, flag_name, run_command, work_arguments
from logmq.api.task_queue.log_setup import FORMATS, LEVELS, LogSetup
from logmq.api.task_queue.reloading import Reloader
from logmq.api.task_queue.worker import Work, task_work_options
from logmq.api.work.contexts import Lifespan
from logmq.api.work.first_process import run_under_init_if_safe
from logmq.config.quantities import parse_duration, parse_size
from logmq.django.attempt import CLEAN_UP_S, TaskRunner
from logmq.django.backend import TaskBackend
from logmq.django.declared import Declarations
from logmq.django.environment import close_before_fork, project_lifespan, set_up_django, worker_process
from logmq.django.event_loop import LoopOptions
from logmq.errors import LogMQError

if TYPE_CHECKING:
    from logmq.api.outbox import Relay


def seconds(text: str) -> float:
    """A number of seconds, or a time such as `10m`. Raises: ValueError."""
    try:
        return float(text)
    except ValueError:
        return parse_duration(text) / 1000


_KINDS: dict[str, dict[str, Any]] = {
    "count": {"type": int, "metavar": "COUNT"},
    "count or zero": {"type": int, "metavar": "COUNT"},
    "size": {"type": parse_size, "metavar": "SIZE"},
    "time": {"type": seconds, "metavar": "TIME"},
    "switch": {"action": "store_true"},
    "on or off": {"action": BooleanOptionalAction},
    "level": {"choices": LEVELS, "type": str.lower},
    "format": {"choices": FORMATS},
}


class Command(BaseCommand):
    """The worker."""

    help = "Run the tasks of a LogMQ backend, until SIGTERM or Ctrl-C."

    _is_the_program = False

    def run_from_argv(self, argv: list[str]) -> None:
        """Django calls this for the command line, and not for `call_command`."""
        self._is_the_program = True
        run_under_init_if_safe()
        super().run_from_argv(argv)

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Define the flags."""
        add = parser.add_argument
        add("--backend", default=DEFAULT_TASK_BACKEND_ALIAS, help="The backend's name in TASKS (default: %(default)s).")
        add("--queue", action="append", help="A queue to work on; can be repeated (default: all in QUEUES).")
        for flag in FLAGS + LOG_FLAGS:
            add(flag.name, default=flag.default, help=flag.help, **_KINDS[flag.kind])
        add("--reload", action=BooleanOptionalAction, help="Restart when code changes (default: with DEBUG).")
        add(
            "--event-loop",
            choices=("shared", "own", "auto"),
            default="shared",
            help="Whether async code shares one event loop (the default), or each call has its own. auto means shared.",
        )

    def handle(self, **flags: Any) -> None:
        """Work until there is a reason to stop. Raises: CommandError."""
        backend = _backend(flags["backend"])
        queues = _queues(backend, flags["queue"])
        work = _plan(backend, queues, flags)
        if flags["verbosity"]:
            work = work._replace(on_ready=partial(self._announce, backend, queues))
        if flags["processes"] is not None:
            close_before_fork()

        try:
            with worker_process():
                reloader = _reloader() if self._reloads(flags) else None
                run_command(backend._store.namespace.log, work, reloader, self._log_setup(flags))
        except LogMQError as error:
            raise CommandError(str(error)) from error

    def _announce(self, backend: TaskBackend, queues: list[str]) -> None:
        self.stdout.write(f"Working on {', '.join(queues)} at {backend._options.url.masked()}")
        self.stdout.flush()

    def _log_setup(self, flags: dict[str, Any]) -> LogSetup | None:
        """None leaves logging alone, since the process belongs to a test or to another command."""
        level = flags["log_level"] or (None if flags["verbosity"] else "warning")
        if self._is_the_program or flags["log_level"] or flags["log_format"]:
            return LogSetup(level, flags["log_format"])
        return None

    def _reloads(self, flags: dict[str, Any]) -> bool:
        if not self._is_the_program:  # the process belongs to a test, or to another command
            return False
        if flags["reload"] is not None:
            return bool(flags["reload"])
        # On Windows, a process that replaces itself leaves its terminal.
        return bool(settings.DEBUG) and flags["timeout"] is None and os.name == "posix"


class _Project(NamedTuple):
    """The worker's `Application`."""

    backend: TaskBackend
    queue_names: dict[str, str]
    """By topic."""

    def prepare(self, _: object, topic: str) -> None:
        self.backend._store.queue_topic(self.queue_names[topic])

    def declarations(self, *_: object) -> list[Declarations]:
        return [Declarations(self.backend)]

    def relays(self, _: object) -> list[Relay]:
        outbox = self.backend._outbox
        return [] if outbox is None else [outbox.relay()]


def _plan(backend: TaskBackend, queues: list[str], flags: dict[str, Any]) -> Work:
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
    runner = TaskRunner(backend.alias, queue_names, options.plan.name, options.time_limit_s, loop_options)
    options = options._replace(prepare_child=set_up_django, on_killed=runner.on_killed, clean_up_s=CLEAN_UP_S)
    return Work(runner.run, options, application=_Project(backend, queue_names))


def _reloader() -> Reloader:
    command = list(map(str, get_child_arguments()))
    program = command[: command.index("logmq_worker")]
    return Reloader(command, [*program, "check"], [Path(app.path) for app in apps.get_app_configs()])


def _lifespan(backend: TaskBackend) -> Lifespan:
    """Children import the project's function by its path. Raises: CommandError."""
    if (path := backend._options.lifespan_path) is not None:
        try:
            import_string(path)
        except ImportError as error:
            raise CommandError(f"cannot import the LIFESPAN {path}: {error}") from error
    return partial(project_lifespan, path)


def _backend(alias: str) -> TaskBackend:
    try:
        backend = task_backends[alias]
    except InvalidTaskBackend as error:
        raise CommandError(str(error)) from error
    if not isinstance(backend, TaskBackend):
        raise CommandError(f"TASKS[{alias!r}] uses {type(backend).__name__}, not logmq.django.TaskBackend")
    if errors := backend.check():  # `call_command` skips the system checks
        raise CommandError("\n".join(error.msg for error in errors))
    return backend


def _queues(backend: TaskBackend, named: list[str] | None) -> list[str]:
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
