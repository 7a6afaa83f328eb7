"""The settings of a group, which it can have before it exists."""

from typing import Any

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.groups.offsets import check_group_name
from logmq.broker.groups.settings import GROUP_SETTINGS, kind_of
from logmq.config import SETTINGS
from logmq.config.groups import OVERRIDE_SETTINGS, QUEUE_SETTINGS, limit_of
from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.handlers.topics import setting_text
from logmq.protocols.http.requests.bodies import answer_json, json_of
from logmq.protocols.jobs import refuse_short_names, require_settings
from logmq.wire.http.groups import GroupSettingAnswer, GroupSettingsAnswer, GroupSettingsChange


async def show_settings(request: Request) -> Response:
    """List the settings of a group with their values, defaults and meanings."""
    context, group = context_of(request), check_group_name(request.path_params["group"])
    return answer_json(_answer(context, group))


async def alter_settings(request: Request) -> Response:
    """Change settings of a group, all or none. They apply at once, also to jobs that are already waiting."""
    body, context, group = await json_of(request, _CHANGE), context_of(request), request.path_params["group"]
    changes = {name: None if value is None else setting_text(value) for name, value in body.settings.items()}
    named_by = require_settings(context.broker, session_of(request), group, changes)
    await refuse_short_names(context.broker, group, changes)
    await context.broker.groups.settings.alter(group, changes, named_by)
    return answer_json(_answer(context, group))


def _answer(context: HttpContext, group: str) -> GroupSettingsAnswer:
    own, registry = context.broker.groups.settings.own(group), context.broker.queue_registry
    has_kafka_defaults = bool(registry.of_group(group)) and registry.is_kafka_only(group)
    rows: list[tuple[str, Any, str]] = [
        (row.name, row.default_in(context.config, kafka_only=has_kafka_defaults), row.meaning.replace("`", ""))
        for row in QUEUE_SETTINGS.values()
    ]
    for name in sorted(own):
        if row := limit_of(name):
            for_queue = f"Replaces {row.name} for the queue of this topic."
            rows.append((name, own.get(row.name), row.meaning if row.name in OVERRIDE_SETTINGS else for_queue))
    rows += [(name, getattr(context.config, field), SETTINGS[field].meaning) for name, field in GROUP_SETTINGS.items()]
    answers = []
    for name, default, meaning in rows:
        kind = kind_of(name)
        values = kind.show(own.get(name, default)), kind.show(default)
        answers.append(GroupSettingAnswer(name, *values, "group" if name in own else "default", meaning, kind.allowed))
    return GroupSettingsAnswer(group, answers)


_CHANGE = msgspec.json.Decoder(GroupSettingsChange)
