"""JSON Schema, drafts 4 to 2020-12.

documents.py      validates a schema and its references, and finds what a `$ref` points to
nodes.py          turns them into a graph that is the same for all drafts
compatibility.py  decides whether one schema accepts all that another does: alternatives and recursion
keywords.py       the same for each single keyword
"""

from collections.abc import Iterator

from logmq.schemas.json_schema.compatibility import problems
from logmq.schemas.json_schema.documents import Documents
from logmq.schemas.json_schema.nodes import graph_of
from logmq.schemas.json_text import with_doubles, with_sorted_keys, write_json
from logmq.schemas.values import Forms, Problem, Source


class ParsedJsonSchema:
    """A valid JSON Schema."""

    def __init__(self, source: Source) -> None:
        documents = Documents(source)
        self._value = documents.root
        self._node = graph_of(documents)

    def forms(self) -> Forms:
        """Its canonical and normalized texts."""
        return Forms(write_json(self._value), write_json(with_sorted_keys(self._value)))

    def comparable_texts(self, *, loose: bool) -> list[str]:
        """The schema's JSON without differences in spelling. With `loose`, keys are sorted and 1.0 becomes 1."""
        value = with_doubles(self._value, loose=loose)
        return [write_json(with_sorted_keys(value) if loose else value)]

    def field_names(self) -> list[str]:
        """The names of its outermost properties."""
        return list(self._value.get("properties", ())) if isinstance(self._value, dict) else []

    def problems_reading(self, writer: ParsedJsonSchema) -> Iterator[Problem]:
        """Why this schema may refuse a value that the other accepts."""
        return iter(problems(self._node, writer._node))


parse = ParsedJsonSchema
