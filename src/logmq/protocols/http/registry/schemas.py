"""The handlers of /schemas, and of what the registry says about itself."""

from __future__ import annotations

from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.registry.lookups import Used, schema_not_found
from logmq.broker.registry.table import Version
from logmq.errors import SubjectNotAuthorized, shown
from logmq.limits import REGISTRY_PAGE_COUNT_MAX
from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.context import context_of
from logmq.protocols.http.registry.answers import answer, answer_text, schema_answer
from logmq.protocols.http.registry.requests import (
    author_of,
    flag,
    guid_in,
    is_serialized,
    may,
    number_in,
    paged,
    parameter,
    range_of,
    reading,
    unqualified,
    writing,
)
from logmq.protocols.http.registry.subjects import subjects_for
from logmq.schemas import SCHEMA_TYPES
from logmq.turns import in_turns
from logmq.version import __version__
from logmq.wire.acl import Operation
from logmq.wire.http.registry import SkippedIds


def _key_of(request: Request) -> int | str:
    """The id or GUID in the path. Raises: RegistryError."""
    parts = request.path_params
    key = number_in(parts["id"]) if "id" in parts else guid_in(parts["guid"])
    if key is None:
        raise schema_not_found(shown(parts.get("id") or parts["guid"]))
    return key


def _is_readable(request: Request, used: Used) -> bool:
    return any(may(request, Operation.READ, one.subject) for one in used.versions)


async def _used(request: Request, *, may_be_cached: bool = False) -> Used:
    """The schema in the path, if the client may read a subject that has it. Raises: RegistryError, NotAuthorized."""
    key, serialized, registry = _key_of(request), is_serialized(request), await reading(request)
    if may_be_cached and _is_readable(request, used := await registry.recent_schema(key, serialized)):
        return used
    if _is_readable(request, used := await registry.schema(key, serialized)):
        return used
    raise SubjectNotAuthorized(str(session_of(request).principal), "read", f"subject:SUBJECT_OF_SCHEMA_{key}")


async def show_schema(request: Request) -> Response:
    """Show the schema with an id or a GUID. The parameter `subject` adds its version there, if it has one."""
    used, subject = await _used(request, may_be_cached=True), unqualified(parameter(request, "subject"))
    version = None
    if subject and may(request, Operation.DESCRIBE, subject):
        version = next((one for one in reversed(used.versions) if one.subject == subject), None)
    max_id = await (await reading(request)).max_id(0) if flag(request, "fetchMaxId") else None
    return answer(schema_answer(used.schema, version, max_id))


async def show_schema_text(request: Request) -> Response:
    """Show only the text of a schema."""
    return answer_text((await _used(request, may_be_cached=True)).schema)


async def _versions(request: Request) -> list[Version]:
    versions, deleted = (await _used(request)).versions, flag(request, "deleted")
    return [
        one
        async for one in in_turns(versions)
        if (deleted or not one.is_deleted) and may(request, Operation.DESCRIBE, one.subject)
    ]


async def list_subjects_of_schema(request: Request) -> Response:
    """List the subjects that have a schema."""
    return answer(paged(request, sorted({one.subject for one in await _versions(request)})))


async def list_versions_of_schema(request: Request) -> Response:
    """List the subjects and versions that are a schema."""
    places = paged(request, sorted([(one.subject, one.number) for one in await _versions(request)]))
    return answer([{"subject": subject, "version": number} for subject, number in places])


async def list_ids_of_guid(request: Request) -> Response:
    """List the ids of the schema with a GUID."""
    ids = sorted({one.schema_id for one in (await _used(request)).versions})
    return answer([{"context": ".", "id": one} for one in ids])


async def list_schemas(request: Request) -> Response:
    """List the versions of all subjects with their schemas."""
    deleted, latest_only, (offset, limit) = flag(request, "deleted"), flag(request, "latestOnly"), range_of(request)
    subjects = await subjects_for(request, Operation.READ, live=True, deleted=deleted)
    registry = await reading(request)
    page = await registry.page(subjects, offset, min(limit, REGISTRY_PAGE_COUNT_MAX), deleted, latest_only)
    return answer([schema_answer(one.schema, one.version) for one in page])


async def skip_ids(request: Request) -> Response:
    """Make new schemas continue above every id that may have been given out until now."""
    return answer(SkippedIds(await (await writing(request)).skip_ids(author_of(request))))


async def list_types(_: Request) -> Response:
    """List the types of schemas."""
    return answer(SCHEMA_TYPES)


async def list_contexts(_: Request) -> Response:
    """List the default context, which is the only one."""
    return answer(["."])


async def list_associations(_: Request) -> Response:
    """List no associations, so that serializers derive the subject from the topic's name."""
    return answer([])


async def show_cluster_id(request: Request) -> Response:
    """Show the id of the broker or cluster."""
    clusters = {"kafka-cluster": context_of(request).broker.cluster_id, "schema-registry-cluster": "schema-registry"}
    return answer({"id": "", "scope": {"path": [], "clusters": clusters}})


async def show_server_version(_: Request) -> Response:
    """Show LogMQ's version."""
    return answer({"version": __version__, "commitId": ""})
