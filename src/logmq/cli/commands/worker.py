"""`logmq worker`: imports an application, and runs its tasks and handlers."""

import asyncio
import inspect
import sys
import traceback
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from typing import Any

import click

from logmq.api.async_client import AsyncLog, BlockingTwin
from logmq.api.log import Log
from logmq.api.task_queue.applications import queue_topic
from logmq.api.task_queue.command import FLAGS, PROCESS_FLAGS, flag_name, run_command, work_arguments
from logmq.api.task_queue.definition import TaskDefinition
from logmq.api.task_queue.log_setup import FORMATS, LEVELS, LogSetup
from logmq.api.task_queue.reloading import Reloader
from logmq.api.task_queue.worker import NoSuchQueue, plan_work
from logmq.api.worker.first_process import run_under_init_if_safe
from logmq.cli.exits import ExitCode
from logmq.cli.options.parameters import CountOrAuto, CountParameter, Quantity, argument, parse_seconds
from logmq.client.errors import CannotConnect, ProtocolViolation
from logmq.config.quantities import parse_size
from logmq.diagnostics.log_relay import logger

_log = logger("logmq.worker")

_KINDS: dict[str, dict[str, Any]] = {
    "count": {"type": CountParameter(min=1)},
    "count or auto": {"type": CountOrAuto(), "metavar": "auto|COUNT"},
    "size": {"type": Quantity("size", parse_size, "500MB")},
    "time": {"type": Quantity("time", parse_seconds, "30 or 10m")},
    "switch": {"is_flag": True},
    "on or off": {},
    "name": {"metavar": "NAME"},
    "file": {"type": click.Path(path_type=Path), "metavar": "FILE"},
    "level": {"type": click.Choice(LEVELS, case_sensitive=False)},
    "format": {"type": click.Choice(FORMATS)},
}


def _work_flags(command: Callable[..., None]) -> Callable[..., None]:
    """Add the flags that Django's worker has too. `_values` fills in their defaults."""
    for flag in reversed(FLAGS + PROCESS_FLAGS):
        names = [f"{flag.name}/--no{flag.name[1:]}" if flag.kind == "on or off" else flag.name]
        if flag.argument == "concurrency":
            names.append("-c")
        command = click.option(*names, default=None, help=flag.help, **_KINDS[flag.kind])(command)
    return command


class _WorkerCommand(click.Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Answer Celery's flag for queues with ours."""
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if error.option_name != "-Q":
                raise
            raise click.UsageError("instead of Celery's -Q, use --queue NAME, once for each queue", ctx) from None


@click.command(cls=_WorkerCommand, context_settings={"show_default": False})
@argument("application", metavar="MODULE:NAME", help="The client with the tasks, such as app:mq, or its factory.")
@click.option(
    "queues", "--queue", multiple=True, metavar="NAME", help="A queue to work on; by default all. Repeatable."
)
@click.option(
    "groups", "--group", multiple=True, metavar="NAME", help="A group of handlers to run; by default all. Repeatable."
)
@_work_flags
@click.option("--reload/--no-reload", default=False, help="Restart when the code changes, for development.")
@click.option("--lifespan", metavar="MODULE:NAME", help="A context manager that sets up each process that runs tasks.")
def worker(
    application: str, queues: tuple[str, ...], groups: tuple[str, ...], reload: bool, lifespan: str | None, **flags: Any
) -> None:
    """Run the tasks and event handlers of a Python application.

    \b
        logmq worker app:mq --concurrency 10

    This imports the module, also from the current directory, and runs the functions that have the decorator @mq.task or
    @topic.handler. With --queue or --group, it runs only those that you name. The client decides which broker is used.
    NAME can also be a function that sets the client up and returns it.

    Ctrl-C or SIGTERM waits for the running tasks; a second one gives them back to their queue.
    """
    run_under_init_if_safe()
    sys.path.insert(0, str(Path.cwd()))
    _client.cache_clear()  # a program may run this command more than once
    log = _client(application)
    _check_intended_application(log, application)
    arguments = work_arguments(_values(flags))
    if lifespan is not None:
        arguments["lifespan"] = _imported(lifespan)
    load_tasks = _TaskLoader(application)
    try:
        work = plan_work(log._tasks, None, None, queues or None, arguments, flag_name, groups or None, load_tasks)
    except (TypeError, ValueError) as error:
        raise click.UsageError(str(error)) from None
    load = partial(_client, application)
    prepare_child = load if inspect.isfunction(_imported(application)) else None
    work = work._replace(options=work.options._replace(load_program=load, prepare_child=prepare_child))

    topics = work.task_topics
    used_topics = log._tasks.declared_topics()
    names = sorted(task.name for task in log._tasks.tasks() if task.options.topics.intersection(topics))
    names += [f"the queue {queue}" for queue in queues if queue_topic(queue, log._tasks.group) not in used_topics]
    names += dict.fromkeys(handler.name for handler in work.event_handlers)
    names = names or ["the outbox"]
    setup = LogSetup(flags["log_level"], flags["log_format"])
    work = work._replace(on_ready=partial(_announce, log, names, setup))
    reloader = _reloader(application) if reload else None
    if isinstance(log, AsyncLog):  # its tasks and its lifespan still get an event loop
        log = asyncio.run(_twin_of(log))
        work = work._replace(has_coroutines=True)
    try:
        run_command(log, work, reloader, setup, flags["heartbeat_file"])
    except NoSuchQueue as error:
        raise click.UsageError(str(error)) from None
    except (CannotConnect, ProtocolViolation) as error:  # the usual advice names --server
        click.echo(f"logmq: {error}; its address comes from {application}, or else from LOGMQ_SERVER", err=True)
        raise SystemExit(ExitCode.UNREACHABLE if isinstance(error, CannotConnect) else ExitCode.REFUSED) from None


@cache
def _client(application: str) -> Log | AsyncLog:
    """A factory is called once in each process, except in a forked child, which inherits what it has done."""
    log = _imported(application)
    verb = "be"
    if inspect.isfunction(log):
        verb = "return"
        try:
            log = log()
        except Exception:
            traceback.print_exc()
            raise SystemExit(ExitCode.REFUSED) from None

    if not isinstance(log, Log | AsyncLog):
        kinds = "a logmq.Client, AsyncClient or Broker"
        raise click.UsageError(f"{application} must {verb} {kinds}, not {type(log).__name__}")
    return log


def _check_intended_application(log: Log | AsyncLog, path: str) -> None:
    """Refuse a client without a name if the environment seems to give it one. Raises: UsageError."""
    if intended := log._tasks.ignored_application():
        raise click.UsageError(
            f"LOGMQ_APPLICATION is {intended!r}, but clients do not read that variable, and {path} names no"
            f" application, so this worker would run the jobs of the application {log._tasks.group!r}. If that is"
            f" right, unset the variable for the worker. Otherwise pass application={intended!r} to the client, also"
            " in the programs that enqueue; jobs that are already waiting do not move"
        )


@dataclass
class _TaskLoader:
    """A child imports the program when it unpickles this, as it would for a function."""

    application: str

    def __setstate__(self, state: dict[str, str]) -> None:
        vars(self).update(state)
        _imported(self.application)

    def __call__(self) -> Mapping[str, TaskDefinition]:
        return _client(self.application)._tasks.by_name


async def _twin_of(log: AsyncLog) -> Log:
    return BlockingTwin(log)


def _announce(log: Log | AsyncLog, names: list[str], setup: LogSetup) -> None:
    if setup.format == "json":  # every line has to be JSON
        _log.info("working on %s", ", ".join(names))
    else:
        click.echo(f"Working on {', '.join(names)}", err=True)
    if getattr(log, "_path", "") is None:  # without an import of the broker
        _log.warning(
            "the application's client is a temporary logmq.Broker(), which no other process can reach, so this worker"
            " gets no jobs from them; start `logmq serve`, and use logmq.Client()"
        )


def _imported(path: str) -> Any:
    module_name, _, name = path.partition(":")
    if not (name.isidentifier() and all(map(str.isidentifier, module_name.split(".")))):
        raise click.UsageError(f"{path!r} must have the form MODULE:NAME, such as app:mq for `mq` in app.py")
    try:
        module = import_module(module_name)
    except Exception as error:
        if isinstance(error, ModuleNotFoundError) and f"{module_name}.".startswith(f"{error.name}."):
            raise click.UsageError(
                f"there is no module {module_name} here; run this in the project's directory"
            ) from None
        traceback.print_exc()
        raise SystemExit(ExitCode.REFUSED) from None
    if not hasattr(module, name):
        raise click.UsageError(f"module {module_name} has no attribute {name!r}")
    return getattr(module, name)


def _values(parsed: dict[str, Any]) -> dict[str, Any]:
    """The flags with their defaults, and with times in seconds."""
    values = {}
    for flag in FLAGS:
        if (value := parsed[flag.argument]) is None:
            values[flag.argument] = flag.default
        else:
            values[flag.argument] = value / 1000 if flag.kind == "time" else value
    return values


def _reloader(application: str) -> Reloader:
    module_name = application.partition(":")[0]
    top = sys.modules[module_name.partition(".")[0]]
    check = [sys.executable, "-c", "import sys; __import__(sys.argv[1])", module_name]
    return Reloader([sys.executable, *sys.orig_argv[1:]], check, list(map(Path, getattr(top, "__path__", ()))))
