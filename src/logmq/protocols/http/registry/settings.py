"""The handlers of /config and /mode. Each serves a subject, or without one in the path the whole registry."""

from contextlib import suppress
from typing import Any

from msgspec import Raw
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.registry.contents import json_text, object_of
from logmq.broker.registry.settings import LEVEL
from logmq.broker.registry.table import GLOBAL, SettingKind
from logmq.errors import RegistryError
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.calls.auditing import about
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.registry.answers import answer
from logmq.protocols.http.registry.requests import author_of, flag, new_subject, object_in, reading, subject_of, writing
from logmq.protocols.http.requests.bodies import body_of, utf8_of
from logmq.runtime.turns import in_turns
from logmq.wire.acl import Operation, ResourceType
from logmq.wire.http.registry import ErrorCode

_LEVEL_IN_UPDATES = "compatibility"


async def _setting(request: Request, kind: SettingKind, missing: ErrorCode, what: str) -> str:
    subject = subject_of(request)
    found = await (await reading(request)).setting(subject, kind, flag(request, "defaultToGlobal"))
    if found is None:
        raise RegistryError(missing, f"Subject '{subject}' does not have subject-level {what} configured")
    return found


async def _fields_of(request: Request, kind: SettingKind) -> dict[str, Any]:
    fields = object_in(utf8_of(await body_of(request)), kind)
    if fields is None:
        raise InvalidInput(f"the {kind} is not a JSON object")
    return fields


async def _change(request: Request, kind: SettingKind, value: str) -> None:
    subject, force = subject_of(request), flag(request, "force")
    if subject != GLOBAL:
        new_subject(subject)
    await (await writing(request)).change_setting(subject, kind, value, author_of(request), force)
    about(request, f"{subject} {value}".lstrip())


async def _with_level(request: Request, config: str) -> str:
    """Clients expect a level in every config, so one that has none shows the registry's."""
    fields = object_of(config)
    if LEVEL not in fields:
        inherited = await (await reading(request)).setting(GLOBAL, "config", True)
        fields[LEVEL] = object_of(inherited)[LEVEL]
    return json_text(fields)


async def show_config(request: Request) -> Response:
    """Show a config."""
    config = await _setting(request, "config", ErrorCode.SUBJECT_WITHOUT_CONFIG, "compatibility")
    if not flag(request, "ownOnly"):
        config = await _with_level(request, config)
    return answer(Raw(config))


async def change_config(request: Request) -> Response:
    """Change the fields of a config that are in the body."""
    fields = await _fields_of(request, "config")
    changes = {LEVEL if name == _LEVEL_IN_UPDATES else name: value for name, value in fields.items()}
    await _change(request, "config", json_text(changes))
    return answer({_LEVEL_IN_UPDATES if name == LEVEL else name: value for name, value in changes.items()})


async def remove_config(request: Request) -> Response:
    """Remove a subject's config, or reset the registry's. Returns what it was."""
    config = await (await reading(request)).remove_setting(subject_of(request), "config")
    return answer(Raw(await _with_level(request, config)))


async def show_mode(request: Request) -> Response:
    """Show a mode."""
    return answer({"mode": await _setting(request, "mode", ErrorCode.SUBJECT_WITHOUT_MODE, "mode")})


async def change_mode(request: Request) -> Response:
    """Set a mode, or remove it if it is null."""
    mode = (await _fields_of(request, "mode")).get("mode", "")
    if mode is None:
        await _discard_mode(request, subject_of(request))
        return answer({})
    await _change(request, "mode", str(mode))
    return answer({"mode": mode.upper()})


async def remove_mode(request: Request) -> Response:
    """Remove a subject's mode, or reset the registry's, and with `recursive` all others. Returns what it was."""
    registry = await reading(request)
    if subject_of(request) == GLOBAL and flag(request, "recursive"):
        subjects = await registry.subjects_with("mode")
        async for subject in in_turns(subjects):
            access_of(request).require(Operation.ALTER_CONFIGS, ResourceType.SUBJECT, subject)
        for subject in subjects:
            await _discard_mode(request, subject)
    return answer({"mode": await registry.remove_setting(subject_of(request), "mode")})


async def _discard_mode(request: Request, subject: str) -> None:
    with suppress(RegistryError):  # it has none
        await (await reading(request)).remove_setting(subject, "mode")
