"""Outboxes: the reports of relays, the list for operators, and cancelling refused rows."""

import msgspec
from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.groups.offsets import check_group_name
from logmq.config.groups import is_task_queue
from logmq.errors import InvalidJobRequest, UnknownJob
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.calls.auditing import about
from logmq.protocols.http.context import context_of
from logmq.protocols.http.requests.bodies import answer_json, json_of, query_of
from logmq.runtime.turns import in_turns
from logmq.security.access import Access, Operation, ResourceType
from logmq.wire.http.outboxes import CancelledRows, OutboxesQuery, OutboxLine, OutboxList, RelayReport, RowsToCancel

_REPORT = msgspec.json.Decoder(RelayReport)
_ROWS_TO_CANCEL = msgspec.json.Decoder(RowsToCancel)
_LINES_PER_TURN = 10


async def list_outboxes(request: Request) -> Response:
    """List the outboxes with their backlogs and refused rows, and say which of them lack a relay."""
    query = query_of(request, OutboxesQuery)
    access = access_of(request)
    outboxes = context_of(request).broker.outboxes
    if query.group is None:
        groups = access.visible_groups(await outboxes.groups(), lambda group: group)
    else:
        access.require(Operation.DESCRIBE, ResourceType.GROUP, check_group_name(query.group))
        groups = [query.group]

    lines = [line for group in groups for line in await outboxes.of_group(group)]
    return answer_json(OutboxList([_visible(line, access) async for line in in_turns(lines, _LINES_PER_TURN)]))


def _visible(line: OutboxLine, access: Access) -> OutboxLine:
    """What may name the application's database or its other users is only for those who could be a relay."""
    rows = [row for row in line.refused_rows if access.may(Operation.READ, ResourceType.TOPIC, row.topic)]
    if not access.may(Operation.READ, ResourceType.GROUP, line.group):
        line = replace(line, error=None, unrelayed_topic=None)
    return replace(line, refused_rows=rows)


async def report_outbox(request: Request) -> Response:
    """Report the state of an outbox, as its relay. From then on, the broker expects a report every few seconds."""
    report = await json_of(request, _REPORT)
    access = access_of(request)
    allowed = [rows for rows in report.foreign if access.may(Operation.WRITE, ResourceType.TOPIC, rows.topic)]
    outboxes = context_of(request).broker.outboxes
    orders = await outboxes.report(*_outbox_of(request), replace(report, foreign=allowed))

    # Only a common relay keeps a shared topic in order. But it must not lend its rights to a separate application.
    events = [rows for rows in allowed if rows not in orders.adopt and not is_task_queue(rows.group, rows.topic)]
    shared = [rows for rows in events if access.may(Operation.READ, ResourceType.GROUP, rows.group)]
    adopted = [*orders.adopt, *shared]
    return answer_json(replace(orders, adopt=adopted, known=[rows for rows in orders.known if rows in adopted]))


async def cancel_rows(request: Request) -> Response:
    """Have a relay delete refused rows, and wait until it has. That takes up to five seconds."""
    group, name = _outbox_of(request)
    about(request, f"{group}/{name}")
    ids = set((await json_of(request, _ROWS_TO_CANCEL)).ids)

    outboxes = context_of(request).broker.outboxes
    lines = [_visible(line, access_of(request)) for line in await outboxes.of_group(group) if line.name == name]
    if unknown := ids - {row.id for line in lines for row in line.refused_rows}:
        raise UnknownJob(f"the outbox {name!r} of {group} has no refused row {min(unknown)!r}")
    if any(line.lacks_relay for line in lines):
        raise InvalidJobRequest(f"the outbox {name!r} has no relay that could delete rows; start a worker of {group}")
    return answer_json(CancelledRows(await outboxes.cancel(group, name, ids)))


async def forget_outbox(request: Request) -> Response:
    """Stop expecting a relay for an outbox that is no longer used. Its rows stay, and a new report brings it back."""
    group, name = _outbox_of(request)
    about(request, f"{group}/{name}")
    await context_of(request).broker.outboxes.forget(group, name)
    return Response(status_code=204)


def _outbox_of(request: Request) -> tuple[str, str]:
    return check_group_name(request.path_params["group"]), request.path_params["outbox"]
