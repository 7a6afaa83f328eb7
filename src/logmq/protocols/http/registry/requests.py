"""Reads the registry's requests. As in Confluent's registry, unknown parameters and fields are ignored."""

import re
from typing import Any
from uuid import UUID

import msgspec
from starlette.requests import Request

from logmq.broker.registry.checks import invalid_schema
from logmq.broker.registry.contents import Content, json_text
from logmq.broker.registry.coordinator import Author
from logmq.broker.registry.registering import Submission
from logmq.broker.registry.registry import Registry
from logmq.broker.registry.table import GLOBAL
from logmq.errors import RegistryError, shown
from logmq.limits import KIB, REGISTRY_METADATA_DEPTH_MAX, REGISTRY_METADATA_SIZE_MAX, SUBJECT_SIZE_MAX
from logmq.protocols.http.access.sessions import access_of, session_of
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.requests.bodies import decoded, json_of
from logmq.schemas.limits import REFERENCES_MAX
from logmq.wire.acl import Operation, ResourceType
from logmq.wire.http.registry import LATEST, NUMBER_MAX, ErrorCode, Metadata, NewSchema, RuleSet

_NEW_SCHEMA = msgspec.json.Decoder(NewSchema, strict=False)  # some clients put numbers in quotes
_OBJECT = msgspec.json.Decoder(dict[str, Any] | None)
_NUMBER = re.compile(r"-?[0-9]{1,10}")
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_DEFAULT_CONTEXT = ":.:"


async def reading(request: Request) -> Registry:
    """The registry, for a call that adds nothing."""
    return await context_of(request).broker.registry.reading()


async def writing(request: Request) -> Registry:
    """The registry, for a call that may add something."""
    return await context_of(request).broker.registry.writing()


def author_of(request: Request) -> Author:
    """The client, as the owner of what it adds."""
    principal = str(session_of(request).principal)
    return Author(principal, context_of(request).security.is_restricted(principal))


def may(request: Request, operation: Operation, subject: str) -> bool:
    """Whether the client has a right on a subject."""
    return access_of(request).may(operation, ResourceType.SUBJECT, subject)


# -- the path and the parameters ---------------------------------------------------------------------------------------


def unqualified(name: str) -> str:
    """A subject or prefix without the name of the default context, which is the only one."""
    return name.removeprefix(_DEFAULT_CONTEXT)


def subject_of(request: Request) -> str:
    """The subject in the path; `GLOBAL` if there is none."""
    return unqualified(request.path_params.get("subject", GLOBAL))


def new_subject(name: str) -> str:
    """Check a subject under which something is to be stored. Raises: RegistryError."""
    if not 0 < len(name) <= SUBJECT_SIZE_MAX or _CONTROL.search(name) or name in {".", "..", "*"}:
        reason = f"use 1 to {SUBJECT_SIZE_MAX} characters without control characters, but not '.', '..' or '*'"
    elif name.startswith(":."):
        reason = "it names a context, and contexts are not supported"
    else:
        return name
    raise RegistryError(ErrorCode.INVALID_SUBJECT, f"The subject {shown(name)} is not valid: {reason}")


def number_in(text: str) -> int | None:
    """The integer in a text, if it is one that Java can hold."""
    return int(text) if _NUMBER.fullmatch(text) and abs(int(text)) <= NUMBER_MAX else None


def version_of(request: Request) -> int:
    """The version in the path. Raises: RegistryError."""
    text = request.path_params["version"]
    number = LATEST if text.lower() == "latest" else number_in(text)
    if number is None or (number < 1 and number != LATEST):
        raise RegistryError(
            ErrorCode.INVALID_VERSION,
            f"The specified version {shown(text)} is not a valid version id."
            ' Allowed values are between [1, 2^31-1] and the string "latest"',
        )
    return number


def parameter(request: Request, name: str) -> str:
    """The text of a parameter; empty if it is not given."""
    return request.query_params.get(name, "") if request.scope["query_string"] else ""


def flag(request: Request, name: str) -> bool:
    """A parameter that is true or false. Raises: InvalidInput."""
    text = parameter(request, name).lower()
    if text not in {"", "true", "false"}:
        raise InvalidInput(f"the parameter {name} must be true or false, not {shown(text)}", name)
    return text == "true"


def is_serialized(request: Request) -> bool:
    """Whether Protobuf schemas are wanted as descriptors."""
    return parameter(request, "format").lower() == "serialized"


def range_of(request: Request) -> tuple[int, int]:
    """The offset and the limit of a list. Without a positive limit there is none. Raises: InvalidInput."""
    offset, limit = (number_in(parameter(request, name) or "0") for name in ("offset", "limit"))
    if offset is None or offset < 0 or limit is None:
        raise InvalidInput("offset and limit must be integers, and offset must not be negative")
    return offset, limit if limit > 0 else NUMBER_MAX


def paged[T](request: Request, items: list[T]) -> list[T]:
    """The part of a list that the parameters ask for."""
    offset, limit = range_of(request)
    return items[offset : offset + limit]


# -- bodies ------------------------------------------------------------------------------------------------------------


async def submission_of(request: Request) -> Submission:
    """The schema in the body. Raises: RegistryError, InvalidInput, NotAuthorized: it may not read a reference."""
    try:
        given = await json_of(request, _NEW_SCHEMA)
    except InvalidInput as error:
        if error.field is None:
            raise
        raise invalid_schema(f"{error} in {error.field}") from None
    references = tuple(msgspec.structs.replace(one, subject=unqualified(one.subject)) for one in given.references or ())
    if len(references) > REFERENCES_MAX:
        raise RegistryError(ErrorCode.SCHEMA_TOO_LARGE, f"A schema may refer to {REFERENCES_MAX} others")
    for reference in references:
        access_of(request).require(Operation.READ, ResourceType.SUBJECT, reference.subject)
    content = Content(
        given.schema_type or "AVRO",
        given.schema or "",
        references,
        _attachment(bytes(given.metadata), "metadata", Metadata),
        _attachment(bytes(given.rule_set), "ruleSet", RuleSet),
    )
    schema_id = None if given.id == -1 else given.id
    guid = None if given.guid is None or schema_id is None else guid_in(given.guid)
    if given.guid is not None and schema_id is not None and guid is None:
        raise invalid_schema(f"{shown(given.guid)} is not a GUID")
    return Submission(subject_of(request), content, flag(request, "normalize"), given.version or 0, schema_id, guid)


def _attachment(data: bytes, what: str, kind: type[Metadata | RuleSet]) -> str | None:
    """Metadata or rules as they are stored. If they were malformed, clients could not fetch the schema."""
    if (fields := object_in(data, what)) is None:
        return None
    try:
        msgspec.convert(fields, kind)
    except msgspec.ValidationError as error:
        raise InvalidInput(f"the {what} is not valid: {error}") from None
    return json_text(fields)


def guid_in(text: str) -> str | None:
    """The GUID in a text, in the form in which it is stored."""
    try:
        return str(UUID(text))
    except ValueError:
        return None


def object_in(data: bytes, what: str) -> dict[str, Any] | None:
    """A small JSON object whose fields are kept without being understood. Raises: RegistryError, InvalidInput."""
    if len(data) > REGISTRY_METADATA_SIZE_MAX:
        message = f"The {what} has more than {REGISTRY_METADATA_SIZE_MAX // KIB} KiB"
        raise RegistryError(ErrorCode.SCHEMA_TOO_LARGE, message)
    try:
        fields: dict[str, Any] | None = decoded(data, _OBJECT)
    except InvalidInput as error:
        raise InvalidInput(f"the {what} is not a JSON object: {error}") from None
    level: list[Any] = [fields]
    for _ in range(REGISTRY_METADATA_DEPTH_MAX):
        containers = [one.values() if isinstance(one, dict) else one for one in level if isinstance(one, dict | list)]
        level = [item for container in containers for item in container]
    if level:
        raise InvalidInput(f"the {what} is nested more than {REGISTRY_METADATA_DEPTH_MAX} levels deep")
    return fields
