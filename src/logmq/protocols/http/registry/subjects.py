"""The handlers of /subjects and /compatibility."""

from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.registry.lookups import Found
from logmq.errors import RegistryError
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.calls.auditing import about, audit_change
from logmq.protocols.http.registry.answers import answer, answer_text, answer_version
from logmq.protocols.http.registry.requests import (
    author_of,
    flag,
    is_serialized,
    may,
    new_subject,
    paged,
    parameter,
    reading,
    subject_of,
    submission_of,
    unqualified,
    version_of,
    writing,
)
from logmq.runtime.turns import in_turns
from logmq.wire.acl import Operation, ResourceType
from logmq.wire.http.registry import ErrorCode

_ALL_CONTEXTS = ":*:"


def prefix_of(request: Request) -> str:
    """The prefix of the subjects to list."""
    return unqualified(parameter(request, "subjectPrefix").removeprefix(_ALL_CONTEXTS))


async def subjects_for(request: Request, operation: Operation, *, live: bool, deleted: bool) -> list[str]:
    """The subjects with the requested prefix on which the client has a right."""
    names = await (await reading(request)).subjects(prefix_of(request), live, deleted)
    if not access_of(request).limited:
        return names
    return [name async for name in in_turns(names) if may(request, operation, name)]


async def list_subjects(request: Request) -> Response:
    """List the subjects that the client may know about."""
    only_deleted = flag(request, "deletedOnly")
    deleted = only_deleted or flag(request, "deleted")
    return answer(
        paged(request, await subjects_for(request, Operation.DESCRIBE, live=not only_deleted, deleted=deleted))
    )


async def list_versions(request: Request) -> Response:
    """List the version numbers of a subject."""
    only_deleted, as_negative = flag(request, "deletedOnly"), flag(request, "deletedAsNegative")
    deleted = only_deleted or flag(request, "deleted")
    versions = await (await reading(request)).versions(subject_of(request), deleted)
    if as_negative:
        return answer(paged(request, [-one.number if one.is_deleted else one.number for one in versions]))
    return answer(paged(request, [one.number for one in versions if (deleted if one.is_deleted else not only_deleted)]))


async def _version(request: Request) -> Found:
    subject, number = subject_of(request), version_of(request)
    return await (await reading(request)).version(subject, number, flag(request, "deleted"), is_serialized(request))


async def show_version(request: Request) -> Response:
    """Show a version with its schema."""
    return await answer_version(request, await _version(request))


async def show_version_text(request: Request) -> Response:
    """Show only the text of a version's schema."""
    return await answer_text(request, (await _version(request)).schema)


async def show_latest_with_metadata(request: Request) -> Response:
    """Show the newest version whose metadata has the properties in the parameters `key` and `value`."""
    wanted = dict(zip(request.query_params.getlist("key"), request.query_params.getlist("value"), strict=False))
    registry, deleted = await reading(request), flag(request, "deleted")
    return await answer_version(
        request, await registry.with_properties(subject_of(request), wanted, deleted, is_serialized(request))
    )


async def list_referrers(request: Request) -> Response:
    """List the ids of the schemas that refer to a version."""
    subject, number = subject_of(request), version_of(request)
    versions = await (await reading(request)).referring(subject, number, flag(request, "deleted"))
    ids = {one.schema_id async for one in in_turns(versions) if may(request, Operation.DESCRIBE, one.subject)}
    return answer(paged(request, sorted(ids)))


async def look_up(request: Request) -> Response:
    """Find the version of a subject that has a schema."""
    submission, deleted = await submission_of(request), flag(request, "deleted")
    return await answer_version(
        request, await (await reading(request)).look_up(submission, deleted, is_serialized(request))
    )


async def register(request: Request) -> Response:
    """Add a schema to a subject, unless it has it already."""
    subject, access, force = new_subject(subject_of(request)), access_of(request), flag(request, "force")
    submission = await submission_of(request)
    if force:
        access.require(Operation.ALTER_CONFIGS, ResourceType.SUBJECT, subject)
    if submission.id is not None:  # all subjects share the ids
        access.require(Operation.ALTER_CONFIGS, ResourceType.CLUSTER)
    outcome = await (await writing(request)).register(submission, author_of(request), force, is_serialized(request))
    if outcome.is_new:
        about(request, f"{subject}/{outcome.found.version.number}")
        audit_change(request, "schema.register")
    return await answer_version(request, outcome.found)


async def delete(request: Request) -> Response:
    """Delete a subject, or one version of it."""
    number = version_of(request) if "version" in request.path_params else None
    subject, permanent = subject_of(request), flag(request, "permanent")
    numbers = await (await reading(request)).delete(subject, number, permanent)
    about(request, subject if number is None else f"{subject}/{numbers[0]}")
    audit_change(request, "schema.purge" if permanent else "schema.delete")
    return answer(numbers if number is None else numbers[0])


async def check_compatibility(request: Request) -> Response:
    """Check a schema against one version, or as a registration would."""
    number = version_of(request) if "version" in request.path_params else None
    submission, verbose = await submission_of(request), flag(request, "verbose")
    try:
        problems = await (await reading(request)).problems(submission, number)
    except RegistryError as error:
        if not verbose or error.code != ErrorCode.INVALID_SCHEMA:
            raise
        problems = [str(error)]
    return answer({"is_compatible": not problems, **({"messages": problems} if verbose else {})})
