"""Responses in Confluent's format."""

from typing import Any

import msgspec
from msgspec import Raw
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.registry.lookups import Found
from logmq.broker.registry.table import Schema, Version
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.registry.requests import parameter, reading
from logmq.wire.acl import Operation, ResourceType
from logmq.wire.http.registry import MEDIA_TYPE, NULL, SchemaAnswer


def answer(content: Any) -> Response:
    """A response in JSON."""
    return Response(msgspec.json.encode(content), media_type=MEDIA_TYPE)


async def formatted(request: Request, schema: Schema) -> Schema:
    """With `format=resolved`, an Avro schema with its references written out. Raises: NotAuthorized, RegistryError."""
    content = schema.content
    if not content.references or content.type != "AVRO" or parameter(request, "format").lower() != "resolved":
        return schema

    resolved = await (await reading(request)).resolved(schema.id)
    for subject in sorted(resolved.subjects):
        access_of(request).require(Operation.READ, ResourceType.SUBJECT, subject)
    return msgspec.structs.replace(schema, content=msgspec.structs.replace(content, text=resolved.text))


async def answer_text(request: Request, schema: Schema) -> Response:
    """A response with nothing but the text of a schema."""
    return Response((await formatted(request, schema)).content.text, media_type=MEDIA_TYPE)


def schema_answer(schema: Schema, version: Version | None = None, max_id: int | None = None) -> SchemaAnswer:
    """A schema, and with `version` what it is in a subject."""
    content = schema.content
    return SchemaAnswer(
        subject=None if version is None else version.subject,
        version=None if version is None else version.number,
        id=None if version is None else schema.id,
        guid=schema.guid,
        schema_type=content.type,
        references=content.references or None,
        metadata=NULL if content.metadata is None else Raw(content.metadata),
        rule_set=NULL if content.rule_set is None else Raw(content.rule_set),
        schema=content.text,
        ts=None if version is None else version.time_ms,
        deleted=None if version is None else version.is_deleted,
        max_id=max_id,
    )


async def answer_version(request: Request, found: Found) -> Response:
    """A response with a version and its schema."""
    return answer(schema_answer(await formatted(request, found.schema), found.version))
