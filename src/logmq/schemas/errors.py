"""Why a schema cannot be parsed or checked. The message is `str(error)`, and is meant for the client.

SchemaError
├── InvalidSchema           it is malformed, nested too deeply, or uses something that it does not define
│   ├── SchemaTooLarge      it, or its references, exceed a limit on size or number
│   └── SchemaTooComplex    the work on it was cut off
├── MissingExtra            the libraries for its type are not installed
└── CheckerUnavailable      no fault of the schema: the same call may work later
"""


class SchemaError(Exception):
    """The root of this package's errors."""


class InvalidSchema(SchemaError):
    """The schema is refused, and will be refused again."""


class SchemaTooLarge(InvalidSchema):
    """The schema or its references exceed a limit on size or number."""


class SchemaTooComplex(InvalidSchema):
    """Parsing or comparing the schema took too much processor time or memory."""


class MissingExtra(SchemaError):
    """The optional libraries for this type of schema are not installed."""


class CheckerUnavailable(SchemaError):
    """No worker process could be started or was free in time, or one ended unexpectedly."""
