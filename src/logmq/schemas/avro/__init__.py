"""Avro schemas (Avro 1.12, "Schema Declaration" and "Schema Resolution").

types.py          reads a schema's JSON, and resolves its names
text.py           writes it as Avro's Java library does, which is what Confluent stores
defaults.py       decides whether a reader can use a field's default
compatibility.py  asks Avro's Python library whether it is valid and compatible, and explains the answer
"""

from collections.abc import Iterator

from logmq.schemas.avro.compatibility import library_schema, problems
from logmq.schemas.avro.text import check_repeated, comparable_text, text_of, written_out
from logmq.schemas.avro.types import read_types
from logmq.schemas.values import Forms, Problem, Source


class ParsedAvro:
    """A valid Avro schema."""

    def __init__(self, source: Source) -> None:
        self._types = read_types(source)
        check_repeated(self._types)
        self._schema = library_schema(self._types)

    def forms(self) -> Forms:
        """Its canonical and normalized texts."""
        return Forms(text_of(self._types, normalize=False), text_of(self._types, normalize=True))

    def comparable_texts(self, *, loose: bool) -> list[str]:
        """The schema's text without differences in spelling. With `loose`, it is normalized too."""
        return [comparable_text(self._types, loose=loose)]

    def field_names(self) -> list[str]:
        """The names of its fields, if it is a record."""
        return [field.name for field in getattr(self._schema, "fields", ())]

    def written_out(self) -> str:
        """Its text with the types of its references in it."""
        return written_out(self._types)

    def problems_reading(self, writer: ParsedAvro) -> Iterator[Problem]:
        """Why this schema cannot read all that was written with the other."""
        return problems(self._schema, writer._schema)


parse = ParsedAvro
