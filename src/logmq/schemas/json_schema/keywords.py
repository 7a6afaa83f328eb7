"""Whether each keyword of a reader's schema holds for all values of a writer's. The rules have Confluent's names."""

import re
from collections.abc import Iterable, Iterator, Sequence
from fractions import Fraction
from functools import lru_cache
from typing import Any, Protocol

import jsonschema_rs

from logmq.errors import shown
from logmq.schemas.json_schema.nodes import ANYTHING, KINDS, NOTHING, Bound, Node, key_of, parts_of, strictness
from logmq.schemas.json_text import write_json
from logmq.schemas.values import Problem

_KEYWORDS_OF_KINDS = {
    "integer number": "minimum maximum multipleOf",
    "string": "minLength maxLength pattern",
    "array": "minItems maxItems uniqueItems prefixItems items contains minContains maxContains",
    "object": "minProperties maxProperties required properties patternProperties additionalProperties propertyNames "
    "dependentRequired dependentSchemas",
}
_KINDS_OF_KEYWORDS = {
    name: frozenset(kinds.split()) for kinds, names in _KEYWORDS_OF_KINDS.items() for name in names.split()
}
"""The kinds of values that a keyword says something about."""
_STRING = Node({"type": frozenset({"string"})})


class Comparison(Protocol):
    """Compares the schemas inside keywords."""

    def problems(self, reader: Node, writer: Iterable[Node]) -> list[Problem]:
        """Why the reader may refuse a value that matches all nodes of the writer."""
        ...

    def is_same(self, first: Any, second: Any) -> bool:
        """Whether two nodes, or two values of a keyword, are equal at every depth."""
        ...


def kinds_of(parts: Sequence[Node], *, infer: bool = False) -> frozenset[str]:
    """The kinds of values that may match all parts.

    With `infer`, a schema without a type is taken to mean the type that its keywords are about, as in Confluent.
    """
    if types := [part.keywords["type"] for part in parts if "type" in part.keywords]:
        return KINDS.intersection(*types)
    meant = {kind for part in parts for keyword in part.keywords for kind in _KINDS_OF_KEYWORDS.get(keyword, ())}
    return frozenset(meant) if infer and meant else KINDS


def values_of(parts: Sequence[Node]) -> list[Any] | None:
    """The values that are in the `enum` of every part that has one; None if none has."""
    if not (enums := sorted((part.keywords["enum"] for part in parts if "enum" in part.keywords), key=len)):
        return None
    return [value for key, value in enums[0].items() if all(key in enum for enum in enums)]


def named(kinds: frozenset[str]) -> str:
    """The kinds in words."""
    return " or ".join(sorted(kinds - {"integer"} if "number" in kinds else kinds))


class KeywordCheck:
    """Checks the keywords of one reader's node against a writer that has no alternatives and at most one value."""

    def __init__(self, reader: Node, writer: Sequence[Node], comparison: Comparison) -> None:
        self._reader = reader
        self._writer = writer
        self._comparison = comparison
        self._kinds = kinds_of(writer, infer=True)
        self._values = values_of(writer)

    def problems(self) -> Iterator[Problem]:
        """The keywords that may not hold."""
        keywords = self._reader.keywords
        if lost := self._kinds - (kinds := keywords.get("type", KINDS)):
            rule = "TYPE_NARROWED" if self._kinds & kinds else "TYPE_CHANGED"
            yield Problem(
                rule, "", f"the reader accepts {named(kinds) or 'nothing'}, but the writer allows {named(lost)}"
            )
            return
        for keyword, value in keywords.items():
            if self._kinds & _KINDS_OF_KEYWORDS.get(keyword, KINDS):
                if isinstance(value, Bound):
                    yield from self._bound(keyword, value)
                elif keyword in _CHECKS:
                    yield from _CHECKS[keyword](self, value)
        if "array" in self._kinds:
            yield from self._items()
        if "object" in self._kinds:
            yield from self._named_properties()
            yield from self._other_properties()

    def _written(self, keyword: str) -> list[Any]:
        return [part.keywords[keyword] for part in self._writer if keyword in part.keywords]

    def _inside(self, place: str, reader: Node, writer: Iterable[Node]) -> list[Problem]:
        return [each._replace(place=place + each.place) for each in self._comparison.problems(reader, writer)]

    def _bound(self, keyword: str, bound: Bound) -> Iterator[Problem]:
        written = self._written(keyword)
        implied = [Bound(0)] if keyword.startswith("min") and keyword != "minimum" else []
        if all(strictness(keyword, each) < strictness(keyword, bound) for each in written + implied):
            change = "ADDED" if not written else "INCREASED" if keyword.startswith("min") else "DECREASED"
            theirs = f"is {_bound_text(written[0])}" if written else "is not set"
            reason = f"the reader's {keyword} is {_bound_text(bound)}, but the writer's {theirs}"
            yield Problem(f"{re.sub('(?=[A-Z])', '_', keyword).upper()}_{change}", "", reason)

    def _enum(self, enum: dict[Any, Any]) -> Iterator[Problem]:
        values = self._values
        if values is None and self._kinds <= {"null", "boolean"}:
            values = [None] * ("null" in self._kinds) + [False, True] * ("boolean" in self._kinds)
        if values is None:
            yield Problem("ENUM_ADDED", "", "the reader accepts only the values of its enum, but the writer has none")
        for value in values or ():
            if key_of(value) not in enum:
                yield Problem("ENUM_ARRAY_NARROWED", "", f"the reader's enum lacks the value {write_json(value)}")

    def _multiple_of(self, factor: Any) -> Iterator[Problem]:
        written = self._written("multipleOf")
        if all(Fraction(each) % Fraction(factor) for each in written + [1] * ("number" not in self._kinds)):
            reason = f"the reader accepts only multiples of {factor}, but the writer allows other numbers"
            yield Problem("MULTIPLE_OF_CHANGED" if written else "MULTIPLE_OF_ADDED", "", reason)

    def _pattern(self, pattern: str) -> Iterator[Problem]:
        if pattern in (written := self._written("pattern")) or (self._values and _matches(pattern, self._values[0])):
            return
        if written:
            reason = f"it cannot be decided whether the reader's pattern {shown(pattern)} covers {shown(written[0])}"
            yield Problem("PATTERN_CHANGED", "", reason)
        else:
            yield Problem("PATTERN_ADDED", "", f"the reader has the pattern {shown(pattern)}, but the writer has none")

    def _unique_items(self, is_unique: bool) -> Iterator[Problem]:
        if is_unique and not any(self._written("uniqueItems")):
            yield Problem("UNIQUE_ITEMS_ADDED", "", "the reader refuses duplicates, but the writer allows them")

    def _contains(self, node: Node) -> Iterator[Problem]:
        if not any(self._comparison.is_same(node, each) for each in self._written("contains")):
            yield _undecidable("contains")

    def _items(self) -> Iterator[Problem]:
        count = max(map(len, [self._reader.keywords.get("prefixItems", ()), *self._written("prefixItems")]))
        for index in range(count + 1):
            read, written = _item(self._reader, index), [_item(part, index) for part in self._writer]
            place = f"[{index}]" if index < count else "[]"
            if not (found := self._inside(place, read, written)):
                continue
            if not kinds_of(parts_of([read])):
                yield Problem("ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL", place, "only the writer allows this item")
            elif not parts_of(written):
                reason = "the reader restricts this item, but the writer allows any value there"
                yield Problem("ITEM_ADDED_TO_OPEN_CONTENT_MODEL", place, reason)
            else:
                yield from found

    def _required(self, names: list[str]) -> Iterator[Problem]:
        written = {name for each in self._written("required") for name in each}
        properties = self._reader.keywords.get("properties", {})
        for name in names:
            if name not in written and not _has_default(properties.get(name, ANYTHING)):
                reason = (
                    f"the reader requires the property {shown(name)} and has no default, but the writer may omit it"
                )
                yield Problem("REQUIRED_ATTRIBUTE_ADDED", f".{name}", reason)

    def _named_properties(self) -> Iterator[Problem]:
        declared = [self._reader.keywords.get("properties", {}), *self._written("properties")]
        for name in dict.fromkeys(name for each in declared for name in each):
            read, written = _property(self._reader, name, doubt=True), self._written_property(name)
            if not (found := [problem for node in read for problem in self._inside(f".{name}", node, written)]):
                continue
            if not kinds_of(parts_of(read)):
                reason = f"the writer has the property {shown(name)}, which the reader does not allow"
                yield Problem("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", f".{name}", reason)
            elif not parts_of(written) and not any(name in each for each in declared[1:]):
                reason = (
                    f"the reader restricts the property {shown(name)}, but the writer allows any value for it, "
                    'since it does not set "additionalProperties": false'
                )
                yield Problem("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", f".{name}", reason)
            else:
                yield from found

    def _written_property(self, name: str) -> list[Node]:
        return [node for part in self._writer for node in _property(part, name, doubt=False)]

    def _other_properties(self) -> Iterator[Problem]:
        patterns = self._reader.keywords.get("patternProperties", {})
        for pattern, node in patterns.items():
            written = [
                part.keywords.get("patternProperties", {}).get(pattern) or _any_other(part, ()) for part in self._writer
            ]
            if found := self._inside(f"./{pattern}/", node, written):
                is_known = any(pattern in each for each in self._written("patternProperties"))
                yield from found if is_known else [_undecidable("patternProperties")]
        rest = self._reader.keywords.get("additionalProperties", ANYTHING)
        if found := self._inside(".*", rest, [_any_other(part, patterns) for part in self._writer]):
            if not kinds_of(parts_of([rest])):
                yield Problem("ADDITIONAL_PROPERTIES_REMOVED", "", "only the writer allows additional properties")
            else:
                yield from (each._replace(rule="ADDITIONAL_PROPERTIES_NARROWED") for each in found)

    def _property_names(self, node: Node) -> Iterator[Problem]:
        written = [_STRING, *self._written("propertyNames")]
        for part in self._writer:
            if _any_other(part, ()) is NOTHING:
                written.append(Node({"enum": {key_of(name): name for name in part.keywords.get("properties", ())}}))
        for each in self._comparison.problems(node, written):
            yield Problem("PROPERTY_NAMES_NARROWED", "", f"for the names of properties, {each.reason}")

    def _dependent_required(self, dependencies: dict[str, list[str]]) -> Iterator[Problem]:
        for name, needed in dependencies.items():
            written = [*self._written("required"), *(each.get(name, ()) for each in self._written("dependentRequired"))]
            if (missing := set(needed).difference(*written)) and kinds_of(parts_of(self._written_property(name))):
                reason = f"with this property, only the reader requires {', '.join(sorted(missing))}"
                yield Problem("DEPENDENCY_ARRAY_EXTENDED", f".{name}", reason)

    def _dependent_schemas(self, dependencies: dict[str, Node]) -> Iterator[Problem]:
        for name, node in dependencies.items():
            written = [each[name] for each in self._written("dependentSchemas") if name in each]
            if kinds_of(parts_of(self._written_property(name))):
                for each in self._comparison.problems(node, written):
                    reason = f"if the property {shown(name)} is present, {each.reason}"
                    yield Problem(
                        "DEPENDENCY_SCHEMA_CHANGED" if written else "DEPENDENCY_SCHEMA_ADDED", each.place, reason
                    )

    def _not(self, refused: Node) -> Iterator[Problem]:
        parts, written = parts_of([refused]), self._written("not")
        if not self._kinds & kinds_of(parts) or values_of([*self._writer, *parts]) == []:
            return
        if not written:
            yield _undecidable("not")
        elif all(self._comparison.problems(each, [refused]) for each in written):
            yield Problem("NOT_TYPE_EXTENDED", "", "the reader's \"not\" may exclude more than the writer's")

    def _if(self, nodes: list[Node]) -> Iterator[Problem]:
        """Under the same condition, a value takes the same branch in both schemas."""
        condition, then, otherwise = nodes
        found = [_undecidable("if")]
        for written_condition, written_then, written_otherwise in self._written("if"):
            if self._comparison.is_same(condition, written_condition):
                found = [*self._branch(then, written_then), *self._branch(otherwise, written_otherwise)]
                if not found:
                    return
        yield from found

    def _branch(self, reader: Node, written: Node) -> list[Problem]:
        return self._comparison.problems(reader, [*self._writer, written])

    def _opaque(self, keywords: dict[str, Any]) -> Iterator[Problem]:
        for keyword, value in keywords.items():
            if not any(self._comparison.is_same(value, each.get(keyword)) for each in self._written("opaque")):
                yield _undecidable(keyword)


_CHECKS = {
    "enum": KeywordCheck._enum,
    "multipleOf": KeywordCheck._multiple_of,
    "pattern": KeywordCheck._pattern,
    "uniqueItems": KeywordCheck._unique_items,
    "contains": KeywordCheck._contains,
    "required": KeywordCheck._required,
    "propertyNames": KeywordCheck._property_names,
    "dependentRequired": KeywordCheck._dependent_required,
    "dependentSchemas": KeywordCheck._dependent_schemas,
    "not": KeywordCheck._not,
    "if": KeywordCheck._if,
    "opaque": KeywordCheck._opaque,
}


def _undecidable(keyword: str) -> Problem:
    reason = f'it cannot be decided whether the reader\'s "{keyword}" accepts all that the writer allows'
    return Problem("UNDECIDABLE", "", f"{reason}; leave that part of the schema unchanged")


def _bound_text(bound: Bound) -> str:
    return f"{bound.value} (exclusive)" if bound.is_exclusive else str(bound.value)


def _has_default(node: Node) -> bool:
    return node.has_default or any(map(_has_default, node.keywords.get("allOf", ())))


def _item(node: Node, index: int) -> Node:
    first: list[Node] = node.keywords.get("prefixItems", [])
    return first[index] if index < len(first) else node.keywords.get("items", ANYTHING)


def _property(node: Node, name: str, *, doubt: bool) -> list[Node]:
    """The schemas for a property. With `doubt`, also those that depend on a pattern which cannot be evaluated."""
    matches = [(_matches(pattern, name), each) for pattern, each in node.keywords.get("patternProperties", {}).items()]
    found = [each for is_match, each in matches if is_match]
    if name in node.keywords.get("properties", ()):
        found.append(node.keywords["properties"][name])
    doubtful = [each for is_match, each in matches if is_match is None]
    if not found and (doubt or not doubtful):
        found.append(node.keywords.get("additionalProperties", ANYTHING))
    return found + doubtful if doubt else found


def _any_other(node: Node, except_patterns: Iterable[str]) -> Node:
    """What a property may be that the node does not name, and whose name matches none of these patterns."""
    patterns = node.keywords.get("patternProperties", {})
    rest: Node = node.keywords.get("additionalProperties", ANYTHING)
    others = [each for pattern, each in patterns.items() if pattern not in except_patterns]
    return Node({"anyOf": [rest, *others]}) if others else rest


def _matches(pattern: str, text: str) -> bool | None:
    """None if the library does not understand the pattern, which Java may."""
    validator = _pattern_validator(pattern)
    return None if validator is None else validator.is_valid(text)


@lru_cache(maxsize=64)
def _pattern_validator(pattern: str) -> jsonschema_rs.Validator | None:
    try:
        return jsonschema_rs.validator_for({"pattern": pattern})
    except ValueError:
        return None
