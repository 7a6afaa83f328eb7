"""The limits that tasks share: their overrides, which are among the settings of their group, and their paused keys."""

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.groups.offsets import check_group_name
from logmq.config.groups import OVERRIDE_SETTINGS, limit_name, limit_overrides
from logmq.protocols.http.calls.auditing import about
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.requests.bodies import answer_json, json_of
from logmq.records.job_keys import read_key
from logmq.wire.http.queues import LimitNumbersBody, OverrideLine, OverrideList, ResumedKey


async def list_overrides(request: Request) -> Response:
    """List the limits whose numbers an operator has overridden."""
    own = context_of(request).broker.groups.settings.own(check_group_name(request.path_params["group"]))
    lines = [OverrideLine(name, one.max_in_progress, one.rate) for name, one in limit_overrides(own).items()]
    return answer_json(OverrideList(lines))


async def override_limit(request: Request) -> Response:
    """Replace a limit's override. It applies at once, also to waiting jobs, and lasts until it is cleared."""
    numbers = await json_of(request, _NUMBERS)
    if numbers == LimitNumbersBody():
        raise InvalidInput('give max_in_progress, rate or both, as in {"rate": 2}')
    group, limit = request.path_params["group"], request.path_params["limit"]
    about(request, f"{group}/{limit} {msgspec.json.encode(numbers).decode()}")
    await _store(request, numbers)
    return answer_json(OverrideLine(limit, numbers.max_in_progress, numbers.rate))


async def clear_override(request: Request) -> Response:
    """Let the jobs of a limit use their own numbers again."""
    await _store(request, LimitNumbersBody())
    return Response(status_code=204)


async def resume_key(request: Request) -> Response:
    """End the pause that a job has given its key with `Snooze(whole_key=True)`. Snoozed jobs stay delayed."""
    try:
        key = read_key(request.path_params["hash"])
    except ValueError as error:
        raise InvalidInput(str(error)) from None
    was_paused = await context_of(request).broker.queues.resume_key(request.path_params["group"], key)
    return answer_json(ResumedKey(was_paused))


async def _store(request: Request, numbers: LimitNumbersBody) -> None:
    """Store both numbers of the limit in the request's path, and return when the group's queues use them."""
    broker, group, limit = context_of(request).broker, request.path_params["group"], request.path_params["limit"]
    values = {limit_name(row.name, limit): getattr(numbers, row.field) for row in OVERRIDE_SETTINGS.values()}
    changes = {name: None if value is None else str(value) for name, value in values.items()}
    await broker.queues.override_limits(group, changes)


_NUMBERS = msgspec.json.Decoder(LimitNumbersBody)
