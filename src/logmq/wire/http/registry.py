"""The schema registry's bodies and errors, as Confluent's REST API defines them. Unknown fields are ignored."""

from enum import IntEnum
from typing import Annotated, Literal

from msgspec import Meta, Raw, Struct

ROOTS = frozenset({"associations", "compatibility", "config", "contexts", "mode", "schemas", "subjects"})
"""The first segments of the registry's paths."""

MEDIA_TYPE = "application/vnd.schemaregistry.v1+json"

NUMBER_MAX = 2**31 - 1
"""The largest id and version: both are Java integers."""
LATEST = -1
"""The version that stands for the newest one that is not deleted."""

_Number = Annotated[int, Meta(ge=-1, le=NUMBER_MAX)]
NULL = Raw(b"null")


class ErrorCode(IntEnum):
    """Confluent's codes. The first three digits are the HTTP status."""

    INCOMPATIBLE_SCHEMA = 409
    SUBJECT_NOT_FOUND = 40401
    VERSION_NOT_FOUND = 40402
    SCHEMA_NOT_FOUND = 40403
    SUBJECT_SOFT_DELETED = 40404
    SUBJECT_NOT_SOFT_DELETED = 40405
    VERSION_SOFT_DELETED = 40406
    VERSION_NOT_SOFT_DELETED = 40407
    SUBJECT_WITHOUT_CONFIG = 40408
    SUBJECT_WITHOUT_MODE = 40409
    INVALID_SCHEMA = 42201
    INVALID_VERSION = 42202
    INVALID_COMPATIBILITY_LEVEL = 42203
    INVALID_MODE = 42204
    OPERATION_NOT_PERMITTED = 42205
    REFERENCE_EXISTS = 42206
    INVALID_SUBJECT = 42208
    SCHEMA_TOO_LARGE = 42209


class ErrorAnswer(Struct, frozen=True):
    """The body of every error."""

    error_code: int
    message: str


def is_registry_path(path: str) -> bool:
    """Whether the registry serves this path."""
    return path[1:].partition("/")[0] in ROOTS or path.startswith("/v1/metadata/")


class Reference(Struct, frozen=True, gc=False):
    """A version of a subject that a schema needs. `name` is how the schema refers to it, such as an import's path."""

    name: str
    subject: str
    version: _Number


_Scalar = str | int | float | bool | None
"""What Java's clients accept as text."""


class Metadata(Struct, frozen=True):
    """The fields of a schema's metadata that clients parse."""

    tags: dict[str, list[str]] | None = None
    properties: dict[str, _Scalar] | None = None
    sensitive: list[str] | None = None


class Rule(Struct, frozen=True, rename="camel"):
    """A rule that clients run."""

    name: str | None = None
    doc: str | None = None
    kind: Literal["TRANSFORM", "CONDITION"] | None = None
    mode: Literal["UPGRADE", "DOWNGRADE", "UPDOWN", "WRITE", "READ", "WRITEREAD"] | None = None
    type: str | None = None
    tags: list[str] | None = None
    params: dict[str, _Scalar] | None = None
    expr: str | None = None
    on_success: str | None = None
    on_failure: str | None = None
    disabled: bool | None = None


class RuleSet(Struct, frozen=True, rename="camel"):
    """The fields of a schema's rule set that clients parse."""

    migration_rules: list[Rule] | None = None
    domain_rules: list[Rule] | None = None
    encoding_rules: list[Rule] | None = None


class NewSchema(Struct, frozen=True, rename="camel", omit_defaults=True):
    """A schema to register, look up or check. `id` and `guid` are only for imports."""

    schema: str | None = None
    schema_type: str | None = None
    references: tuple[Reference, ...] | None = None
    metadata: Raw = NULL
    rule_set: Raw = NULL
    version: _Number | None = None
    id: _Number | None = None
    guid: str | None = None


class SchemaAnswer(Struct, frozen=True, rename="camel", omit_defaults=True, kw_only=True):
    """A schema, and the version of a subject that it is. Older registries leave out the type of an Avro schema."""

    subject: str | None = None
    version: int | None = None
    id: int | None = None
    guid: str | None = None
    schema_type: str | None = None
    references: tuple[Reference, ...] | None = None
    metadata: Raw = NULL
    rule_set: Raw = NULL
    schema: str
    ts: int | None = None
    """When the version was registered, in milliseconds since 1970."""
    deleted: bool | None = None
    max_id: int | None = None
    aliases: list[str] | None = None


class SkippedIds(Struct, frozen=True, rename="camel"):
    """Where the ids continue."""

    next_id: int
