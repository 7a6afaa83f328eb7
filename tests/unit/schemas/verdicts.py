"""Calls the schema formats in this process, without a worker."""

import json
from typing import Any

from logmq.schemas import Forms, SchemaType, Source, operations


def source(kind: SchemaType, schema: Any, references: dict[str, Any] | None = None) -> Source:
    """A schema and its references, each as text or as a value to be written as JSON."""
    return Source(kind, _text(schema), tuple((name, _text(each)) for name, each in (references or {}).items()))


def forms(schema: Source) -> Forms:
    return Forms(*operations.forms(schema))


def broken_rules(old: Source, new: Source) -> list[str]:
    """The rule and the place of each reason why the new schema cannot read what the old one wrote."""
    return [message.partition(": ")[0] for message in operations.problems(new, old, "BACKWARD", "version 1")]


def _text(schema: Any) -> str:
    return schema if isinstance(schema, str) else json.dumps(schema)
