"""`manage.py logmq_worker`: runs the tasks and handlers of `mq`, or the tasks of a `TaskBackend`."""

from __future__ import annotations

import os
import sys
from argparse import ArgumentParser, BooleanOptionalAction
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

from django.apps import apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError
from django.db import connections
from django.utils.autoreload import get_child_arguments

from logmq.api.task_queue.applications import queue_of
from logmq.api.task_queue.command import FLAGS, PROCESS_FLAGS, flag_name, run_command, work_arguments
from logmq.api.task_queue.log_setup import FORMATS, LEVELS, LogSetup
from logmq.api.task_queue.reloading import Reloader
from logmq.api.task_queue.worker import NoSuchQueue, Work, plan_work
from logmq.api.worker.first_process import run_under_init_if_safe
from logmq.config.quantities import parse_duration, parse_size
from logmq.django.environment import worker_process
from logmq.errors import LogMQError

if TYPE_CHECKING:
    from logmq.api.task_queue.clients import WorkerClient

_DEFAULT_BACKEND = "default"
_HAS_TASKS_FRAMEWORK = find_spec("django.tasks") is not None
_CHECK_CODE = "from logmq.django.client import import_tasks; import_tasks()"


def count_or_auto(text: str) -> int | str:
    """A whole number, or `auto`. Raises: ValueError."""
    return text if text == "auto" else int(text)


def seconds(text: str) -> float:
    """A number of seconds, or a time such as `10m`. Raises: ValueError."""
    try:
        return float(text)
    except ValueError:
        return parse_duration(text) / 1000


_KINDS: dict[str, dict[str, Any]] = {
    "count": {"type": int, "metavar": "COUNT"},
    "count or auto": {"type": count_or_auto, "metavar": "auto|COUNT"},
    "size": {"type": parse_size, "metavar": "SIZE"},
    "time": {"type": seconds, "metavar": "TIME"},
    "switch": {"action": "store_true"},
    "on or off": {"action": BooleanOptionalAction},
    "name": {"metavar": "NAME"},
    "file": {"type": Path, "metavar": "FILE"},
    "level": {"choices": LEVELS, "type": str.lower},
    "format": {"choices": FORMATS},
}


class Command(BaseCommand):
    """The worker."""

    help = "Run the project's tasks and event handlers, until SIGTERM or Ctrl-C."

    _is_the_program = False

    def run_from_argv(self, argv: list[str]) -> None:
        """Django calls this for the command line, and not for `call_command`."""
        self._is_the_program = True
        run_under_init_if_safe()
        super().run_from_argv(argv)

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Define the flags."""
        add = parser.add_argument
        add(
            "--backend",
            help="Run the tasks of this backend in TASKS (default: the backend 'default', if that is LogMQ's).",
        )
        add("--no-backend", action="store_true", help="Run the tasks of mq, although TASKS has a backend of LogMQ.")
        add("--queue", action="append", help="A queue to work on; can be repeated (default: all).")
        add("--group", action="append", help="A group of mq's handlers to run; can be repeated (default: all).")
        for flag in FLAGS + PROCESS_FLAGS:
            add(flag.name, default=flag.default, help=flag.help, **_KINDS[flag.kind])
        add("--reload", action=BooleanOptionalAction, help="Restart when code changes (default: with DEBUG).")
        add(
            "--event-loop",
            choices=("shared", "own"),
            default="shared",
            help="Whether a backend's async code shares one event loop, or each call has its own (default: shared).",
        )

    def handle(self, **flags: Any) -> None:
        """Work until there is a reason to stop. Raises: CommandError."""
        alias = _chosen_backend(flags)
        try:
            if alias is None:
                self._run_client(flags)
            else:
                self._run_backend(alias, flags)
        except (LogMQError, NoSuchQueue) as error:
            raise CommandError(str(error)) from error

    def _run_client(self, flags: dict[str, Any]) -> None:
        from logmq.django.client import check_project, import_tasks, mq  # noqa: PLC0415 - it reads the setting

        if flags["event_loop"] == "own":
            raise CommandError("--event-loop own is only for a backend in TASKS")
        if intended := mq._tasks.ignored_application():
            raise CommandError(
                f"LOGMQ_APPLICATION is {intended!r}, but mq does not read that variable, so this worker would run the"
                f" jobs of the application {mq._tasks.group!r}. If that is right, unset the variable for the worker."
                f' Otherwise add "APPLICATION": "{intended}" to the setting LOGMQ; jobs that are already waiting do not'
                " move"
            )
        import_tasks()
        if not (mq._tasks.by_name or mq._tasks.handlers or mq._tasks.outboxes):
            remedy = "define them with @mq.task in the tasks.py of an installed application"
            raise CommandError(f"there are no tasks; {remedy}, or put logmq.django.TaskBackend into TASKS")

        arguments = work_arguments(flags)
        try:
            check_project()
            arguments["lifespan"] = mq._lifespan
            work = plan_work(mq._tasks, None, None, flags["queue"], arguments, flag_name, flags["group"])
        except (ImproperlyConfigured, TypeError, ValueError) as error:
            raise CommandError(str(error)) from error

        names = [*map(queue_of, work.task_topics), *(handler.name for handler in work.event_handlers)]
        place = ", ".join(map(str, mq._runner().session.seeds))
        check = ["shell", "--command", _CHECK_CODE]
        self._run(mq, work, flags, f"{', '.join(names) or 'the outbox'} at {place}", check)

    def _run_backend(self, alias: str, flags: dict[str, Any]) -> None:
        if not _HAS_TASKS_FRAMEWORK:
            raise CommandError("a backend in TASKS needs Django 6.0 or newer")
        if flags["group"]:
            raise CommandError("--group is only for the handlers of mq; add --no-backend")
        from logmq.django import worker  # noqa: PLC0415 - it needs Django 6

        backend = worker.checked_backend(alias)
        queues = worker.chosen_queues(backend, flags["queue"])
        work = worker.plan_backend_work(backend, queues, flags)
        if flags["backend"] is None and "logmq.django.client" in sys.modules:
            self.stderr.write("This worker runs the backend in TASKS. For the tasks of mq, start one with --no-backend")
        with worker_process():
            subject = f"{', '.join(queues)} at {backend._options.url.masked()}"
            self._run(backend._store.namespace.log, work, flags, subject, ["check"])

    def _run(self, log: WorkerClient, work: Work, flags: dict[str, Any], subject: str, check: list[str]) -> None:
        """`check` is a management command that fails if the code cannot be loaded."""
        if flags["verbosity"]:
            work = work._replace(on_ready=partial(self._announce, subject))
        if self._is_the_program:  # whatever the import has opened would stay idle for ever
            _close_connections()
        reloader = _reloader(check) if self._reloads(flags) else None
        run_command(log, work, reloader, self._log_setup(flags), flags["heartbeat_file"])

    def _announce(self, subject: str) -> None:
        self.stdout.write(f"Working on {subject}")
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


def _chosen_backend(flags: dict[str, Any]) -> str | None:
    """The name in TASKS of the backend to run; None for `mq`."""
    if flags["backend"] is not None and flags["no_backend"]:
        raise CommandError("use either --backend or --no-backend")
    if flags["backend"] is not None:
        return str(flags["backend"])
    if flags["no_backend"] or not _HAS_TASKS_FRAMEWORK:
        return None
    from logmq.django.worker import is_backend  # noqa: PLC0415 - it needs Django 6

    return _DEFAULT_BACKEND if is_backend(_DEFAULT_BACKEND) else None


def _close_connections() -> None:
    for connection in connections.all(initialized_only=True):
        connection.close()
        if hasattr(connection, "close_pool"):
            connection.close_pool()


def _reloader(check: list[str]) -> Reloader:
    command = list(map(str, get_child_arguments()))
    program = command[: command.index("logmq_worker")]
    return Reloader(command, [*program, *check], [Path(app.path) for app in apps.get_app_configs()])
