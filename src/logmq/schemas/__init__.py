"""Parses Avro, Protobuf and JSON schemas and compares their versions. It stores nothing and knows no subjects.

    checker = SchemaChecker()                        # starts nothing yet
    new = Source("AVRO", text, references=(("com.example.Address", address_text),))
    forms = await checker.parse(new)                 # .canonical, .normalized: the texts to store, compare and return
    problems = await checker.check(new, [(1, first), (2, second)], "BACKWARD")     # empty if it is compatible
    descriptor = await checker.serialized(source)    # for `format=serialized`
    await checker.close()

Each call may raise a `SchemaError`; errors.py lists them. The caller resolves references, and refuses missing
ones. Nothing here opens a file or a connection that a schema names.

    checker.py      the calls above
    workers.py      the processes that do the work, so that it never holds up the broker and can be cut off
    worker.py       what such a process runs; only it imports the modules below, and their optional libraries
    operations.py   the same calls as plain functions
    avro/, protobuf/, json_schema/    the formats
    json_text.py    reads and writes the JSON of Avro and JSON schemas
    values.py, errors.py, limits.py

docs/reference/schema-compatibility.md states the rules.
"""

from logmq.schemas.checker import SchemaChecker
from logmq.schemas.errors import (
    CheckerUnavailable,
    InvalidSchema,
    MissingExtra,
    SchemaError,
    SchemaTooComplex,
    SchemaTooLarge,
)
from logmq.schemas.values import LEVELS, SCHEMA_TYPES, Forms, Level, SchemaType, Source

__all__ = [
    "LEVELS",
    "SCHEMA_TYPES",
    "CheckerUnavailable",
    "Forms",
    "InvalidSchema",
    "Level",
    "MissingExtra",
    "SchemaChecker",
    "SchemaError",
    "SchemaTooComplex",
    "SchemaTooLarge",
    "SchemaType",
    "Source",
]
