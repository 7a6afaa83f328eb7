"""The handlers of /schemas, and of what the registry says about itself."""

from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.registry.lookups import Used, schema_not_found
from logmq.broker.registry.table import Version
from logmq.errors import RegistryError, SubjectNotAuthorized, shown
from logmq.limits import REGISTRY_PAGE_COUNT_MAX, REGISTRY_PAGE_SIZE_MAX
from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.context import context_of
from logmq.protocols.http.registry.answers import answer, answer_text, formatted, schema_answer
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
from logmq.protocols.http.registry.subjects import prefix_of, subjects_for
from logmq.runtime.turns import in_turns
from logmq.schemas import SCHEMA_TYPES
from logmq.version import __version__
from logmq.wire.acl import Operation
from logmq.wire.http.registry import ErrorCode, SkippedIds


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
    principal = str(session_of(request).principal)
    for version in used.versions:
        if may(request, Operation.DESCRIBE, version.subject):
            raise SubjectNotAuthorized(principal, "read", f"subject:{version.subject}")
    raise _hidden_schema(principal, used.schema.id)


def _hidden_schema(principal: str, schema_id: int) -> SubjectNotAuthorized:
    """The error for a client that may not even know the schema's subjects, so that no command can be suggested."""
    error = SubjectNotAuthorized(principal, "read", f"schema {schema_id}")
    error.args = (
        f"{principal} may not read any subject that has schema {schema_id}; an administrator can list them with"
        f" GET /schemas/ids/{schema_id}/subjects?deleted=true and grant read on one of them",
    )
    return error


async def show_schema(request: Request) -> Response:
    """Show the schema with an id or a GUID. The parameter `subject` adds its version there, if it has one."""
    used, subject = await _used(request, may_be_cached=True), unqualified(parameter(request, "subject"))
    version = None
    if subject and may(request, Operation.DESCRIBE, subject):
        version = next((one for one in reversed(used.versions) if one.subject == subject), None)
    max_id = await (await reading(request)).max_id(0) if flag(request, "fetchMaxId") else None
    return answer(schema_answer(await formatted(request, used.schema), version, max_id))


async def show_schema_text(request: Request) -> Response:
    """Show only the text of a schema."""
    return await answer_text(request, (await _used(request, may_be_cached=True)).schema)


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
    aliases = await _aliases(request)
    if aliases:
        subjects = sorted({*subjects, *aliases})

    limit = min(limit, REGISTRY_PAGE_COUNT_MAX)
    page = await registry.page(subjects, offset, limit, deleted, latest_only, parameter(request, "ruleType"))
    sizes = {subject: sum(map(len, names)) for subject, names in aliases.items()}  # each version repeats them
    if sum(sizes.get(one.version.subject, 0) for one in page) > REGISTRY_PAGE_SIZE_MAX:
        raise RegistryError(ErrorCode.SCHEMA_TOO_LARGE, "These schemas have too many aliases; use a smaller limit")
    return answer(
        [replace(schema_answer(one.schema, one.version), aliases=aliases.get(one.version.subject)) for one in page]
    )


async def _aliases(request: Request) -> dict[str, list[str]]:
    """If the client asks for them, the aliases with the requested prefix, by the subjects that they stand for."""
    found: dict[str, list[str]] = {}
    if flag(request, "aliases"):
        targets = await (await reading(request)).aliases(prefix_of(request))
        async for alias in in_turns(sorted(targets)):
            subject = unqualified(targets[alias])
            if may(request, Operation.READ, alias) and may(request, Operation.READ, subject):
                found.setdefault(subject, []).append(alias)
    return found


async def skip_ids(request: Request) -> Response:
    """Make new schemas continue above every id that may have been given out until now."""
    return answer(SkippedIds(await (await writing(request)).skip_ids(author_of(request))))


async def list_types(_: Request) -> Response:
    """List the types of schemas."""
    return answer(SCHEMA_TYPES)


async def list_contexts(request: Request) -> Response:
    """List the default context, which is the only one."""
    return answer(paged(request, ["."]))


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
