"""Schedules, which append a record to a topic at every tick."""

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.schedules.messages import check_message, new_uuid_key
from logmq.broker.schedules.table import Definition, Owner
from logmq.broker.schedules.timing import timing_of
from logmq.errors import ScheduleDeclared
from logmq.model import Format, check_topic_name
from logmq.protocols.http.access.sessions import access_of, session_of
from logmq.protocols.http.context import context_of
from logmq.protocols.http.records.new_records import contents_of, only_record
from logmq.protocols.http.records.producing import produce_contents
from logmq.protocols.http.requests.bodies import answer_json, json_of, query_of
from logmq.protocols.ingest import ClientOrigin, open_topic
from logmq.security.access import Operation, ResourceType
from logmq.wire.http.producing import NewRecord
from logmq.wire.http.schedules import (
    PERIODIC_SCHEDULE_PREFIX,
    TASK_SCHEDULE_PREFIX,
    NewSchedule,
    SchedulePage,
    SchedulesQuery,
    check_schedule_name,
)

_NEW_SCHEDULE = msgspec.json.Decoder(NewSchedule)


async def list_schedules(request: Request) -> Response:
    """List one page of the schedules of all topics, or of one."""
    query, schedules = query_of(request, SchedulesQuery), context_of(request).broker.schedules
    wanted = None if query.topic is None else check_topic_name(query.topic)
    access = access_of(request)
    topics = access.visible([one for one in await schedules.topics() if wanted in {None, one}])
    with_messages: frozenset[str] = frozenset()
    if query.messages:
        with_messages = frozenset(one for one in topics if access.may(Operation.READ, ResourceType.TOPIC, one))

    topic, _, name = query.after.partition("/")
    found = await schedules.page(topics, (topic, name), query.limit + 1, with_messages) if topics else []
    page = found[: query.limit]
    return answer_json(SchedulePage(page, f"{page[-1].topic}/{page[-1].name}" if len(page) < len(found) else None))


async def set_schedule(request: Request) -> Response:
    """Create or replace a schedule. Its next tick moves only if the timing changes and the tick is not yet due.

    While a connected worker declares the schedule, a request without `is_task` is refused.
    """
    context, session = context_of(request), session_of(request)
    name, given = check_schedule_name(request.path_params["schedule"]), await json_of(request, _NEW_SCHEDULE)
    if not given.is_task:  # workers send it, and a new release must be able to replace the schedule of the old one
        await _refuse_if_declared(request, request.path_params["topic"], name)
    timing = timing_of(given.cron, given.timezone, given.every_ms)
    timing.after(context.clock.now_ms())  # an invalid schedule must not create its topic
    (message,) = contents_of([NewRecord(given.value, given.key, given.headers, priority=given.priority)], only_record)
    check_message(message, context.clock.now_ms())
    uuid_key = new_uuid_key(message.value) if given.is_task else None
    owner = Owner(str(session.principal), session.address, session.is_user(session.principal.name))
    origin = ClientOrigin(context.broker, context.clock, session, context.security)
    await context.broker.refresh_topics()  # the schedule is tied to the topic, which may have been recreated just now
    topic = await open_topic(origin, request.path_params["topic"], Format.BATCH, lambda _: True)
    definition = Definition(
        topic.name, topic.id, name, timing, message.key, message.value, message.headers, owner, uuid_key
    )
    return answer_json(await context.broker.schedules.set(definition))


async def run_schedule(request: Request) -> Response:
    """Append the record of a schedule now, with your own rights and quota. Its next tick stays as it is."""
    context, session = context_of(request), session_of(request)
    topic, name = check_topic_name(request.path_params["topic"]), check_schedule_name(request.path_params["schedule"])
    message = await context.broker.schedules.message_now(topic, name)
    if (bucket := session.rates.produce) is not None:  # the request has no body that would be charged
        bucket.spend(message.size)
    (placed,) = await produce_contents(context, session, topic, [message])
    return answer_json(placed)


async def delete_schedule(request: Request) -> Response:
    """Delete a schedule. The records that it has appended stay. It is refused while a worker declares it."""
    topic, name = check_topic_name(request.path_params["topic"]), check_schedule_name(request.path_params["schedule"])
    await _refuse_if_declared(request, topic, name)
    await context_of(request).broker.schedules.delete(topic, name)
    return Response(status_code=204)


async def _refuse_if_declared(request: Request, topic: str, name: str) -> None:
    """Refuse a change of a schedule that the workers would undo. Raises: ScheduleDeclared."""
    if (declaration := _declaration_of(name)) and await _is_declared(request, topic, name):
        raise ScheduleDeclared(name, declaration)


def _declaration_of(name: str) -> str | None:
    """What declares a schedule with this name in an application's code. None if no worker sets such a schedule."""
    if name.startswith(TASK_SCHEDULE_PREFIX):
        return f"`cron` or `every` from the task {name.removeprefix(TASK_SCHEDULE_PREFIX)}"
    if name.startswith(PERIODIC_SCHEDULE_PREFIX):
        return f"the entry {name.removeprefix(PERIODIC_SCHEDULE_PREFIX)} from the option PERIODIC"
    return None


async def _is_declared(request: Request, topic: str, name: str) -> bool:
    """Whether a connected worker of the topic's application has announced this schedule."""
    group, _, queue = topic.partition(".queue.")
    if not (group and queue):
        return False
    reports = await context_of(request).broker.queues.reports(group, lists_tasks=True)
    return any((topic, name) in (worker.profile.schedules or ()) for report in reports for worker in report.workers)
