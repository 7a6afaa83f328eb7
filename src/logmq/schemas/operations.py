"""What a worker process does, as plain functions. Each returns a list of texts, and may raise a `SchemaError`."""

from collections.abc import Iterator
from functools import lru_cache
from hashlib import sha256
from importlib import import_module
from itertools import islice
from typing import Any, Protocol, Self

from logmq.schemas.errors import InvalidSchema, MissingExtra
from logmq.schemas.limits import MESSAGE_SIZE_MAX, PROBLEMS_MAX
from logmq.schemas.values import Forms, Level, Problem, Source
from logmq.version import install_advice

_PACKAGES = {"AVRO": "avro", "PROTOBUF": "protobuf", "JSON": "json_schema"}
_NEW = "the new schema"


class Parsed(Protocol):
    """A valid schema. The package of each format has a function `parse` that makes one from a `Source`."""

    def forms(self) -> Forms:
        """Its canonical and normalized texts."""
        ...

    def comparable_texts(self, *, loose: bool) -> list[str]:
        """Its text without differences in spelling, followed by any others that clients may turn it into.

        With `loose`, the differences that normalizing removes are gone too, and so is that between 1 and 1.0.
        """
        ...

    def field_names(self) -> list[str]:
        """The names of its outermost fields."""
        ...

    def problems_reading(self, writer: Self) -> Iterator[Problem]:
        """Why this schema cannot read all that was written with the other."""
        ...


def forms(source: Source) -> list[str]:
    """The canonical and the normalized text."""
    found = _parsed(source).forms()
    return [found.canonical, found.normalized]


def fingerprints(source: Source, strictness: str) -> list[str]:
    """Checksums of the comparable texts. `strictness` is "strict" or "loose"."""
    texts = _parsed(source).comparable_texts(loose=strictness == "loose")
    return [sha256(text.encode()).hexdigest()[:32] for text in texts]


def field_names(source: Source) -> list[str]:
    """The names of the outermost fields."""
    return _parsed(source).field_names()


def serialized(source: Source) -> list[str]:
    """The descriptor of a Protobuf schema in base64."""
    schema: Any = _parsed(source)
    return [schema.serialized()]


def written_out(source: Source) -> list[str]:
    """The text of an Avro schema with the types of its references in it."""
    schema: Any = _parsed(source)
    return [schema.written_out()]


def problems(new: Source, old: Source, level: Level, old_name: str) -> list[str]:
    """Why `new` may not follow `old` at this level, which is not NONE. The messages call the latter `old_name`."""
    if new.type != old.type:
        return [f"SCHEMA_TYPE_CHANGED: {_NEW} is of type {new.type}, but {old_name} is of type {old.type}"]
    parsed_new = _parsed(new)
    try:
        parsed_old = _parsed(old)
    except InvalidSchema as error:  # it was imported
        return [shortened(f"UNDECIDABLE: {old_name} cannot be parsed ({error}); use force=true to skip the check")]
    return list(islice(_messages(parsed_new, parsed_old, level, old_name), PROBLEMS_MAX))


def shortened(message: str) -> str:
    """The message within the size limit, and as valid Unicode."""
    if len(message) > MESSAGE_SIZE_MAX:
        kept = MESSAGE_SIZE_MAX // 2 - 3
        message = f"{message[:kept]} ... {message[-kept:]}"
    return message.encode(errors="replace").decode()


def _messages(new: Parsed, old: Parsed, level: Level, old_name: str) -> Iterator[str]:
    if not level.startswith("FORWARD"):
        yield from (_message(problem, _NEW, old_name) for problem in new.problems_reading(old))
    if not level.startswith("BACKWARD"):
        yield from (_message(problem, old_name, _NEW) for problem in old.problems_reading(new))


def _message(problem: Problem, reader: str, writer: str) -> str:
    place = f" at {problem.place}" if problem.place else ""
    return shortened(f"{problem.rule}{place}: {problem.reason} (reader: {reader}, writer: {writer})")


@lru_cache(maxsize=2)  # a new schema is parsed, and then compared with one version after another
def _parsed(source: Source) -> Parsed:
    try:
        package = import_module(f"logmq.schemas.{_PACKAGES[source.type]}")
    except ImportError as error:
        raise MissingExtra(
            f"{source.type} schemas need more packages (cannot import {error.name!r}): {install_advice('registry')}"
        ) from None
    parsed: Parsed = package.parse(source)
    return parsed
