"""What `logmq worker` and Django's `logmq_worker` have in common: their flags, and the life of their process."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, cast

from logmq.api.session.handles import GRACE_PERIOD_S
from logmq.api.task_queue import worker
from logmq.api.task_queue.heartbeat import beating
from logmq.api.task_queue.log_setup import LogSetup
from logmq.api.task_queue.reloading import Reloader
from logmq.api.worker.options import WorkArguments
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.limits import STUCK_TIMEOUT_S
from logmq.wire.http.tasks import queue_name

if TYPE_CHECKING:
    from logmq.api.task_queue.clients import WorkerClient

_log = logger("logmq.worker")


class Flag(NamedTuple):
    """An argument of `work` on the command line."""

    argument: str
    kind: Literal["count", "count or auto", "size", "time", "switch", "on or off", "name", "file", "level", "format"]
    """A size is in bytes, and a time in seconds."""
    help: str
    default: float | None = None

    @property
    def name(self) -> str:
        """The flag as it is typed on the command line."""
        return flag_name(self.argument)


FLAGS = (
    Flag("concurrency", "count", "Number of tasks to run at once; 1 by default.", 1),
    Flag("processes", "count", "Run the tasks in this many child processes instead, one at a time in each."),
    Flag(
        "prefetch",
        "count or auto",
        "With auto, take short tasks in advance. A number takes so many of any length; 0 by default.",
        0,
    ),
    Flag("max_jobs_per_process", "count", "Replace a child after this many tasks."),
    Flag("max_memory_per_process", "size", "Replace a child that uses more memory of its own than this after a task."),
    Flag("time_limit", "time", "Fail a task that runs for longer, unless it has its own limit."),
    Flag("grace_period", "time", "How long running tasks may take after a signal; 25s by default.", GRACE_PERIOD_S),
    Flag("timeout", "time", "Exit after this long without a task; with 0, as soon as none can start."),
    Flag("keep_context", "on or off", "Let a thread keep its context variables."),
    Flag("stuck_timeout", "time", "Exit if stuck threads block work for this long; 20m by default.", STUCK_TIMEOUT_S),
    Flag("abandon_pools", "switch", "Do not wait for thread pools after giving up a task.", False),
    Flag("release", "name", "The version of your code, for the records of tasks; LOGMQ_RELEASE by default."),
)
PROCESS_FLAGS = (
    Flag("heartbeat_file", "file", "Touch this file every 5 s unless the worker is frozen, for a liveness probe."),
    Flag(
        "log_level",
        "level",
        "The least severe messages to log. Without this flag, the worker logs a line for each task, as with info, but"
        " your tasks' own messages appear only from warning on, unless you configure logging.",
    ),
    Flag("log_format", "format", "Log to standard error in this format, even if the application has its own handlers."),
)


def work_arguments(parsed: Mapping[str, Any]) -> WorkArguments:
    """The values of `FLAGS` among those of a command."""
    return cast(WorkArguments, {flag.argument: parsed[flag.argument] for flag in FLAGS})


def flag_name(argument: str) -> str:
    """The flag for an argument of `work`."""
    return f"--{argument.replace('_', '-')}"


def run_command(
    client: WorkerClient,
    work: worker.Work,
    reloader: Reloader | None,
    setup: LogSetup | None,
    heartbeat_file: Path | None,
) -> None:
    """Work until there is a reason to stop. If that is a change of the code, replace this process.

    Raises: LogMQError.
    """
    if setup is not None:
        setup.apply()
        work = _logging_its_life(client, work, setup)
    options = work.options._replace(survives_exits=True)
    if reloader is not None:
        options = options._replace(stop=reloader.changed, stop_waits_for_jobs=True)  # a reload interrupts no task
    try:
        with nullcontext() if heartbeat_file is None else beating(heartbeat_file.absolute(), client._runner()):
            was_signalled = worker.run(client, work._replace(options=options))
    except RuntimeError as error:  # threads are stuck, or children cannot start
        raise LogMQError(str(error)) from error

    if reloader is not None and reloader.changed.is_set() and not was_signalled:
        _log.info("restarting, because the code has changed")
        cast(Any, client).close()  # a restart skips the exit handlers, which would stop an embedded broker
        reloader.restart()
    _log.info("stopped%s", " after a signal" if was_signalled else "")


def _logging_its_life(client: WorkerClient, work: worker.Work, setup: LogSetup) -> worker.Work:
    """A copy of `work` that logs its brokers and queues once it is ready, and whose children log as it does."""
    options = work.options

    def on_ready() -> None:
        work.on_ready()
        brokers = ", ".join(map(str, client._runner().session.seeds))
        names = [queue_name(options.plan.group, topic) for topic in work.task_topics]
        names += [f"{handler.topic} in group {handler.group}" for handler in work.event_handlers]
        queues = ", ".join(names)
        _log.info("worker %s is connected to %s, and serves the queues: %s", options.plan.name, brokers, queues)

    prepare_child = partial(_prepare_child, options.prepare_child, setup)
    return work._replace(on_ready=on_ready, options=options._replace(prepare_child=prepare_child))


def _prepare_child(prepare: Callable[[], object] | None, setup: LogSetup) -> None:
    if prepare is not None:
        prepare()
    setup.apply()
