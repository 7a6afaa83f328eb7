"""Responses in Confluent's format."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import Raw
from starlette.responses import Response

from logmq.broker.registry.lookups import Found
from logmq.broker.registry.table import Schema, Version
from logmq.wire.http.registry import MEDIA_TYPE, NULL, SchemaAnswer


def answer(content: Any) -> Response:
    """A response in JSON."""
    return Response(msgspec.json.encode(content), media_type=MEDIA_TYPE)


def answer_text(schema: Schema) -> Response:
    """A response with nothing but the text of a schema."""
    return Response(schema.content.text, media_type=MEDIA_TYPE)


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


def answer_version(found: Found) -> Response:
    """A response with a version and its schema."""
    return answer(schema_answer(found.schema, found.version))
