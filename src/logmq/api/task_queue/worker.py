"""One worker for tasks and declared handlers, or for several topics: `Log.work`, `AsyncLog.work` and the commands."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from itertools import chain
from secrets import randbits
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from msgspec.structs import replace

from logmq.api.jobs.handles import codecs_of
from logmq.api.outbox.testing import test_brokers
from logmq.api.session.handles import TopicHandle
from logmq.api.task_queue import (
    current_job,  # noqa: F401 - tasks need it, and the package may be replaced meanwhile
    declared,
)
from logmq.api.task_queue.abandoned import find_abandoned
from logmq.api.task_queue.applications import queue_of, queue_topic
from logmq.api.task_queue.attempt_log import AttemptLog
from logmq.api.task_queue.definition import TaskDefinition, TaskRegistry
from logmq.api.task_queue.failures import LostAttempts
from logmq.api.task_queue.handlers import EventHandler
from logmq.api.task_queue.options import DEFAULT_ATTEMPTS
from logmq.api.task_queue.running import LoadTasks, TaskRunner
from logmq.api.worker import entry
from logmq.api.worker.databases import django
from logmq.api.worker.options import (
    Label,
    WorkArguments,
    WorkOptions,
    check_handler,
    is_coroutine_handler,
    job_handler,
    work_options,
)
from logmq.api.worker.rules import JobRules
from logmq.diagnostics.log_relay import logger
from logmq.limits import WORKER_TASKS_MAX, WORKER_TASKS_SIZE_MAX
from logmq.values.arguments import check_several, checked
from logmq.values.similar_names import did_you_mean
from logmq.wire.http.schedules import TASK_SCHEDULE_PREFIX
from logmq.wire.job_records import TASK_NAME_LENGTH_MAX

if TYPE_CHECKING:
    from logmq.api.jobs.attempt import Attempt
    from logmq.api.jobs.handles import HeldJob
    from logmq.api.outbox.relay import Relay
    from logmq.api.session.session import ClientSession
    from logmq.api.task_queue.clients import WorkerClient

_log = logger("logmq.worker")

type Handlers = Mapping[Any, Callable[[Any], object]]


class Application(Protocol):
    """Whoever has defined a worker's tasks: a client with its `Registry`, or a Django project."""

    def prepare(self, client: WorkerClient, topic: str, *, is_recreated: bool = False) -> None:
        """Create a topic and its queue, if they are missing. With `is_recreated`, an earlier set-up does not count."""

    def declarations(self, client: WorkerClient, topics: Sequence[str]) -> Sequence[declared.Declarations]:
        """The schedules and limits that a worker on these topics keeps in force."""

    def relays(self, client: WorkerClient) -> Sequence[Relay]:
        """A new relay for each outbox."""


class Work(NamedTuple):
    """A worker whose arguments have been checked."""

    handler: Callable[[Any], object]
    options: WorkOptions
    has_coroutines: bool = False
    application: Application | None = None
    on_ready: Callable[[], None] = lambda: None
    """Called when the queues and the schedules have been set up."""
    lost_attempts: LostAttempts | None = None
    event_handlers: Sequence[EventHandler] = ()

    @property
    def task_topics(self) -> Sequence[str]:
        """The topics of the tasks that it runs."""
        plan = self.options.plan
        return () if any(handler.group == plan.group for handler in self.event_handlers) else plan.topics

    def options_in(self, session: ClientSession) -> WorkOptions:
        """Its options for a session. No event may start at a broker that has come back without key order."""
        on_reconnect = {handler.group: partial(handler.configure_group, session) for handler in self.event_handlers}
        return self.options._replace(on_reconnect=on_reconnect)


# -- planning ----------------------------------------------------------------------------------------------------------


def plan_work(
    registry: TaskRegistry,
    handlers: Handlers | None,
    group: str | None,
    queues: Iterable[str] | None,
    arguments: WorkArguments,
    label: Label = str,
    groups: Iterable[str] | None = None,
    load_tasks: LoadTasks | None = None,
) -> Work:
    """Check the arguments of `work`. Raises: TypeError, ValueError, RequestError."""
    if handlers is None:
        if group is not None:
            remedy = "to choose among the declared handlers, use groups"
            raise ValueError(f"group needs handlers; tasks always run in the group {registry.group!r}; {remedy}")
        if arguments.get("batch_size") is not None:
            raise ValueError("batch_size needs handlers; for a declared handler, pass it to @topic.handler")
        return _work_on_tasks(registry, queues, groups, arguments, label, load_tasks)
    if group is None or queues is not None or groups is not None:
        raise ValueError("handlers need a group, and cannot be combined with queues or groups")
    return _work_on_topics(handlers, group, arguments)


def task_work_options(topics: Iterable[str], group: str, arguments: WorkArguments, label: Label) -> WorkOptions:
    """Check the arguments of a worker for tasks. Raises: TypeError, ValueError, RequestError."""
    options = work_options(topics, group, label, **arguments)
    profile = replace(options.plan.profile, instance=1 + randbits(62))
    return options._replace(plan=options.plan._replace(profile=profile), job_noun="task")


def _work_on_tasks(
    registry: TaskRegistry,
    queues: Iterable[str] | None,
    groups: Iterable[str] | None,
    arguments: WorkArguments,
    label: Label,
    load_tasks: LoadTasks | None,
) -> Work:
    runs_everything = queues is None and groups is None
    handlers: list[EventHandler] = list(registry.handlers.values())
    if not runs_everything:
        handlers = [] if groups is None else _chosen_handlers(handlers, groups)
    tasks = dict(registry.by_name) if runs_everything or queues is not None else {}
    has_other_work = handlers or (runs_everything and registry.outboxes)
    if not tasks and (queues is not None or not has_other_work):
        raise ValueError("there are no tasks; define them with @mq.task, and import their modules first")
    functions = [*tasks.values(), *handlers]
    for one in functions:
        _ = one.signature  # a wrong annotation must not look like a job that waits for newer code

    used_topics = registry.declared_topics()
    chosen = {} if queues is None else _chosen_queues(queues, registry.group)
    drained = {topic: queue for topic, queue in chosen.items() if topic not in used_topics}
    topics = {registry.group: sorted(chosen or used_topics)} if tasks or not handlers else {}
    for handler in handlers:
        topics.setdefault(handler.group, []).append(handler.topic)

    names = [(one.group, one.topic, one.name[:TASK_NAME_LENGTH_MAX]) for one in handlers]
    batching = {(one.group, one.topic): one.batching for one in handlers if one.batching is not None}
    unskipping = [(one.group, one.topic) for one in handlers if one.keeps_keyed]
    options = _options_for_groups(topics, arguments, label)
    options = options._replace(handlers=names, unskipping=unskipping, batching=batching)
    runner = TaskRunner(tasks, handlers, options.plan.profile.instance, load_tasks)
    if tasks and all(handler.group != registry.group for handler in handlers):
        options = _listing_tasks(options, tasks)
        options = _listing_queues(options, tasks.values())
    options = listing_limits(options, {name: limit for name, task in tasks.items() if (limit := _limit_of(task))})
    options = _announcing_secrets(options, tasks.values())
    single_attempt = [name for name, task in tasks.items() if task.options.rules.attempts_max == 1]
    options = listing_single_attempts(options, single_attempt)
    served = topics.get(registry.group, ())
    periodic = [one.options for one in tasks.values() if one.options.timing and one.options.topic in served]
    options = listing_schedules(options, [(one.topic, TASK_SCHEDULE_PREFIX + one.name) for one in periodic])
    work = _work(runner.run, options, runner.rules_of, [one.options.rules for one in functions])
    lost_attempts = LostAttempts(runner.call_of, runner.awaited)
    return work._replace(
        application=_ClientTasks(registry, drained), lost_attempts=lost_attempts, event_handlers=handlers
    )


def _options_for_groups(topics: dict[str, list[str]], arguments: WorkArguments, label: Label) -> WorkOptions:
    """`topics` has those of each group."""
    (first, first_topics), *others = topics.items()
    codecs = codecs_of(chain.from_iterable(topics.values()))
    return task_work_options(first_topics, first, arguments, label)._replace(codecs=codecs, other_groups=others)


def _listing_tasks(options: WorkOptions, names: Iterable[str]) -> WorkOptions:
    """The options of a worker that is sent only the jobs of these tasks, unless they are too many to list."""
    profile = replace(options.plan.profile, tasks=_listed(names))
    return options._replace(plan=options.plan._replace(profile=profile))


def _listing_queues(options: WorkOptions, tasks: Iterable[TaskDefinition]) -> WorkOptions:
    """The options of a worker that tells the broker which queues these tasks declare, for `logmq task enqueue`."""
    queues = [(task.name[:TASK_NAME_LENGTH_MAX], queue_of(task.options.topic)) for task in tasks]
    others = [(task, queue) for task, queue in queues if queue != "default"]
    profile = replace(options.plan.profile, task_queues=_listed_pairs(others))
    return options._replace(plan=options.plan._replace(profile=profile))


def listing_limits(options: WorkOptions, limits: Mapping[str, str]) -> WorkOptions:
    """The options of a worker that announces the names of these limits, by task, for `logmq task limit`."""
    pairs = [(task[:TASK_NAME_LENGTH_MAX], limit[:TASK_NAME_LENGTH_MAX]) for task, limit in limits.items()]
    profile = replace(options.plan.profile, task_limits=_listed_pairs(pairs))
    return options._replace(plan=options.plan._replace(profile=profile))


def _limit_of(task: TaskDefinition) -> str | None:
    """The name of the limit that a task declares. A limit from `max_per_key` or `rate_per_key` has the task's name."""
    conditions = task.options.conditions
    if conditions.limit:
        return conditions.limit.name
    return task.name if conditions.has_short_limit else None


def listing_single_attempts(options: WorkOptions, names: Iterable[str] | None) -> WorkOptions:
    """The options of a worker that tells the broker which tasks have only one attempt. None stands for any task."""
    profile = replace(options.plan.profile, single_attempt_tasks=None if names is None else _listed(names))
    return options._replace(plan=options.plan._replace(profile=profile))


def _listed(names: Iterable[str]) -> frozenset[str] | None:
    """The names of tasks as a worker's profile has them; None if they are too many."""
    tasks = frozenset([name[:TASK_NAME_LENGTH_MAX] for name in names])
    is_too_large = len(tasks) > WORKER_TASKS_MAX or len("".join(tasks).encode()) > WORKER_TASKS_SIZE_MAX
    return None if is_too_large else tasks


def _announcing_secrets(options: WorkOptions, tasks: Iterable[TaskDefinition]) -> WorkOptions:
    """The options of a worker that tells the broker which parameters of these tasks have secrets."""
    pairs = [(task.name[:TASK_NAME_LENGTH_MAX], one) for task in tasks for one in task.signature.secret_parameters]
    profile = replace(options.plan.profile, secret_parameters=frozenset(pairs))
    return options._replace(plan=options.plan._replace(profile=profile))


def listing_schedules(options: WorkOptions, schedules: Sequence[tuple[str, str]]) -> WorkOptions:
    """The options of a worker that announces these topics and names, so that other workers keep those schedules.

    If it cannot list them, the others keep all schedules of its queues.
    """
    profile = replace(options.plan.profile, schedules=_listed_pairs(schedules))
    return options._replace(plan=options.plan._replace(profile=profile))


def _listed_pairs(pairs: Sequence[tuple[str, str]]) -> tuple[tuple[str, str], ...] | None:
    """Pairs of names as a worker's profile has them; None if they are too many or too long."""
    names = list(chain.from_iterable(pairs))
    is_too_long = any(len(name) > TASK_NAME_LENGTH_MAX for name in names)
    is_too_large = len(pairs) > WORKER_TASKS_MAX or len("".join(names).encode()) > WORKER_TASKS_SIZE_MAX
    return None if is_too_long or is_too_large else tuple(pairs)


def _chosen_handlers(handlers: list[EventHandler], groups: Iterable[str]) -> list[EventHandler]:
    """The handlers of these groups. Raises: TypeError, ValueError."""
    check_several(groups, "groups")
    chosen = [checked(group, str, "each group") for group in groups]
    if not chosen:
        raise ValueError("groups must not be empty; None stands for all")
    known = sorted({handler.group for handler in handlers})
    for group in chosen:
        if group not in known:
            problem = f"no handler has the group {group!r}; the groups are: {', '.join(known) or 'none'}"
            question = did_you_mean(group, known)
            raise ValueError(f"{problem}; {question}" if question else problem)
    return [handler for handler in handlers if handler.group in chosen]


def _chosen_queues(queues: Iterable[str], group: str) -> dict[str, str]:
    """The names of these queues, by topic."""
    check_several(queues, "queues")
    chosen = {queue_topic(queue, group): queue for queue in queues}
    if not chosen:
        raise ValueError("queues must not be empty; None stands for all")
    return chosen


class NoSuchQueue(ValueError):
    """A worker was given a queue that neither its tasks nor the broker know."""


class _ClientTasks(NamedTuple):
    """The `Application` of a client."""

    registry: TaskRegistry
    drained: dict[str, str]
    """The names of the worker's queues that no task uses, by topic."""

    def prepare(self, client: WorkerClient, topic: str, *, is_recreated: bool = False) -> None:
        """Create a queue that the worker serves. Raises: NoSuchQueue."""
        if is_recreated:
            self.registry.forget_prepared(topic)
        if topic in self.drained and topic not in client.topics():
            problem = f"no task uses the queue {self.drained[topic]!r}, and the broker does not have it"
            question = did_you_mean(self.drained[topic], [queue_of(one) for one in self.registry.declared_topics()])
            advice = "if it is for using(queue=...), name it in the other_queues of a task"
            raise NoSuchQueue(f"{problem}; {question or advice}")
        self.registry.served_topics.add(topic)
        self.registry.prepare(client, topic)

    def declarations(self, client: WorkerClient, topics: Sequence[str]) -> Sequence[declared.Declarations]:
        abandoned = find_abandoned(client, topics, self.registry.tasks())
        return [*self.registry.declarations(client, topics), *abandoned]

    def relays(self, client: WorkerClient) -> Sequence[Relay]:
        return self.registry.relays(client)


class _TopicHandlers(NamedTuple):
    """Handles each job by its topic. It can be passed to a child process."""

    handlers: dict[str, Callable[[Any], object]]
    rules: dict[str, JobRules]

    def run(self, job: HeldJob[Any]) -> object:
        return self.handlers[job.topic](job)

    def rules_of(self, attempt: Attempt) -> JobRules:
        return self.rules[attempt.topic]


def _work_on_topics(handlers: Handlers, group: str, arguments: WorkArguments) -> Work:
    if not checked(handlers, Mapping, "handlers"):
        raise ValueError("handlers must not be empty")
    options = work_options(handlers, group, **arguments)
    by_topic = _TopicHandlers({}, {})
    for topic, handler in handlers.items():
        name = topic.name if isinstance(topic, TopicHandle) else topic
        if name in by_topic.handlers:
            raise ValueError(f"topic {name} has two handlers")
        is_async = is_coroutine_handler(handler)
        check_handler(handler, is_async_wanted=is_async)
        by_topic.handlers[name] = job_handler(handler, options)
        by_topic.rules[name] = JobRules(is_async)
    return _work(by_topic.run, options, by_topic.rules_of, list(by_topic.rules.values()))


def _work(
    handler: Callable[[Any], object],
    options: WorkOptions,
    rules_of: Callable[[Attempt], JobRules],
    all_rules: list[JobRules],
) -> Work:
    limits_s = {rules.time_limit_s or options.time_limit_s for rules in all_rules} or {options.time_limit_s}
    longest_s = max(limits_s)

    def time_limit_of(attempt: Attempt) -> float:
        return min(rules_of(attempt).time_limit_s or options.time_limit_s, longest_s)  # an unknown task does not run

    own_time_limit_s = time_limit_of if len(limits_s) > 1 else None
    plan = options.plan._replace(time_limit_s=longest_s, own_time_limit_s=own_time_limit_s)
    has_coroutines = any(rules.is_async for rules in all_rules)
    fewest_attempts = min([rules.attempts_max for rules in all_rules], default=options.fewest_attempts)
    options = options._replace(plan=plan, rules_of=rules_of, fewest_attempts=fewest_attempts)
    return Work(handler, options, has_coroutines)


# -- running -----------------------------------------------------------------------------------------------------------


def run(client: WorkerClient, work: Work) -> bool:
    """Work until there is a reason to stop. Returns whether that was a signal."""
    declarations = _set_up(client, work)  # first, so that a signal still ends a worker that cannot reach its broker
    options = _with_upkeep(client, work, lambda: declarations)

    is_one_at_a_time = options.processes is None and options.concurrency == 1
    with django.lent_by_test(to_jobs=is_one_at_a_time) if test_brokers and work.application else nullcontext():
        return entry.work(work.handler, options, client._runner, has_coroutines=work.has_coroutines, owner=client)


async def run_async(twin: WorkerClient, work: Work, check_open: Callable[[], object]) -> bool:
    """Work on the program's event loop until there is a reason to stop. Returns whether that was a signal.

    The set-up blocks, and so happens on another thread.

    `twin` has the settings of the program's asynchronous client, and `check_open` raises once that client is closed.
    """
    options = _with_upkeep(twin, work, partial(_set_up, twin, work))
    return await entry.work_beside_loop(work.handler, options, twin._runner, check_open)


def _set_up(client: WorkerClient, work: Work) -> Sequence[declared.Declarations]:
    """Create the queues, and apply what the application declares."""
    if work.application is None:
        return ()
    for handler in work.event_handlers:
        _prepare_handler(client, handler)
    for topic in work.task_topics:
        work.application.prepare(client, topic)
    declarations = work.application.declarations(client, work.task_topics) if work.task_topics else ()
    for one in declarations:
        one.start()
    work.on_ready()
    return declarations


def _set_up_again(client: WorkerClient, work: Work, topic: str) -> None:
    """Create the queues of a topic that was deleted and is back. declared.py looks after its schedules and limits."""
    for handler in work.event_handlers:
        if handler.topic == topic:
            _prepare_handler(client, handler)
    if work.application is not None and topic in work.task_topics:
        work.application.prepare(client, topic, is_recreated=True)


def _prepare_handler(client: WorkerClient, handler: EventHandler) -> None:
    runner = client._runner()
    runner.call(handler.prepare(runner.session))
    if handler.never_skips:
        return

    queue = client.queue(handler.group, handler.topic)
    wanted = handler.options.rules.attempts_max
    declared.allow_attempts(queue, wanted)
    if wanted > DEFAULT_ATTEMPTS and (limit := queue.settings().max_attempts) < wanted:
        problem = f"handler {handler.name} asks for {wanted} attempts, but its group allows only {limit}"
        remedy = f"logmq group settings {handler.group} --set share.delivery.count.limit={wanted}"
        _log.warning("%s, after which an event is set aside; to allow more, run: %s", problem, remedy)


def _with_upkeep(
    client: WorkerClient, work: Work, applied: Callable[[], Sequence[declared.Declarations]]
) -> WorkOptions:
    """The options of a worker whose threads keep the declarations in force, relay the outboxes and write the log."""
    relays: list[Relay] = []
    attempt_log = None if work.application is None else AttemptLog(client)
    lost = work.lost_attempts

    @contextmanager
    def upkeep() -> Iterator[None]:
        with ExitStack() as stack:
            if attempt_log is not None:
                stack.enter_context(attempt_log.writing())
            if lost is not None:
                stack.callback(lost.wait)
            stack.enter_context(declared.watching(applied()))
            if work.application is not None:
                relays.extend(work.application.relays(client))
            for relay in relays:
                stack.enter_context(relay.running(is_brief=work.options.idle_s == 0))
            yield

    async def flush_outboxes() -> None:
        for relay in relays:
            await relay.flush()

    async def on_recreated(topic: str) -> None:
        await asyncio.to_thread(_set_up_again, client, work, topic)

    def on_ended(attempt: Attempt, duration_s: float) -> None:
        """Pass an attempt that has its outcome on to the log of attempts, and to the reports of lost attempts."""
        if attempt_log is not None:
            attempt_log.add(attempt, duration_s)
        if lost is not None:
            lost.on_ended(attempt)

    options = work.options_in(client._runner().session)._replace(companion=upkeep, before_last_take=flush_outboxes)
    options = options._replace(on_recreated=on_recreated)
    if attempt_log is not None:
        options = options._replace(on_ended=on_ended)
    if lost is not None:
        options = options._replace(on_interrupted=lost.on_interrupted, on_killed=lost.on_killed)
    return options
