"""JSON schemas as a graph of nodes, without annotations and without the differences between drafts.

A node has these keywords. Those that are not listed have their usual values.

    type                  a set of kinds, in which "number" stands for the numbers that are not integers
    enum                  the values, by their keys; also for `const`
    minimum, maximum, ... a `Bound`; also for the exclusive ones
    prefixItems, items    as in draft 2020-12, and likewise dependentRequired and dependentSchemas
    anyOf                 also for `oneOf`; a node that has it has nothing else
    allOf                 likewise alone; it joins a schema's own keywords, its alternatives and its `$ref`
    if                    the nodes of `if`, `then` and `else`
    opaque                what can only be compared for equality, by its name
"""

from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from decimal import Decimal
from graphlib import CycleError, TopologicalSorter
from typing import Any, NamedTuple

from logmq.schemas.errors import InvalidSchema
from logmq.schemas.json_schema.documents import Context, Documents

KINDS = frozenset({"null", "boolean", "integer", "number", "string", "array", "object"})
COUNTS = tuple(f"{end}{what}" for what in ("Length", "Items", "Contains", "Properties") for end in ("min", "max"))

_FIRST_DRAFTS = {
    **dict.fromkeys(("const", "contains", "propertyNames"), 6),
    **dict.fromkeys(("if", "then", "else"), 7),
    **dict.fromkeys(("dependentRequired", "dependentSchemas", "minContains", "maxContains", "$recursiveRef"), 2019),
    **dict.fromkeys(("unevaluatedProperties", "unevaluatedItems"), 2019),
    **dict.fromkeys(("prefixItems", "$dynamicRef"), 2020),
}
"""Earlier drafts ignore these keywords."""
_APPLICATORS = frozenset({"$ref", "allOf", "anyOf", "oneOf", "if", "dependentSchemas", "$dynamicRef", "$recursiveRef"})
"""With one of these, the meaning of `unevaluatedProperties` and `unevaluatedItems` depends on other schemas."""


@dataclass(eq=False, slots=True)
class Node:
    """A schema. Nodes are compared by identity, and may form cycles."""

    keywords: dict[str, Any] = field(default_factory=dict)
    has_default: bool = False
    is_value: bool = False
    """Whether `node_of_value` made it."""


class Bound(NamedTuple):
    """A lower or an upper limit."""

    value: int | Decimal
    is_exclusive: bool = False


ANYTHING = Node()
NOTHING = Node({"type": frozenset()})


def graph_of(documents: Documents) -> Node:
    """The node of the main schema. Raises: InvalidSchema."""
    return _Builder(documents).build()


def parts_of(nodes: Iterable[Node]) -> tuple[Node, ...]:
    """The nodes that a value must match to match all of these, without those that only combine others."""
    found = dict.fromkeys(pending := list(nodes))
    for node in pending:
        for part in node.keywords.get("allOf", ()):
            if part not in found:
                found[part] = None
                pending.append(part)
    return tuple(node for node in found if node.keywords and "allOf" not in node.keywords)


def node_of_value(value: Any) -> Node:
    """The schema that accepts only this value, with the keywords that say most about it."""
    keywords: dict[str, Any] = {"type": frozenset({kind_of(value)}), "enum": {key_of(value): value}}
    if isinstance(value, (str, list, dict)):
        what = "Length" if isinstance(value, str) else "Items" if isinstance(value, list) else "Properties"
        keywords[f"min{what}"] = keywords[f"max{what}"] = Bound(len(value))
    if isinstance(value, list):
        keywords |= {"prefixItems": [node_of_value(each) for each in value], "items": NOTHING}
    elif isinstance(value, dict):
        properties = {name: node_of_value(each) for name, each in value.items()}
        keywords |= {"properties": properties, "required": list(value), "additionalProperties": NOTHING}
    elif kind_of(value) in ("integer", "number"):
        keywords |= {"minimum": Bound(value), "maximum": Bound(value), "multipleOf": abs(value)}
    return Node(keywords, is_value=True)


def kind_of(value: Any) -> str:
    """Which of `KINDS` a value is."""
    if isinstance(value, Decimal):
        return "integer" if value == value.to_integral_value() else "number"
    return {bool: "boolean", int: "integer", str: "string", list: "array", dict: "object"}.get(type(value), "null")


def key_of(value: Any) -> Hashable:
    """Something that is equal for values that are equal in JSON: 1 and 1.0, but not 1 and true."""
    if isinstance(value, dict):
        return frozenset((name, key_of(part)) for name, part in value.items())
    return (kind_of(value), tuple(map(key_of, value)) if isinstance(value, list) else value)


class _Builder:
    def __init__(self, documents: Documents) -> None:
        self._documents = documents
        self._nodes: dict[int, Node] = {}
        self._unfilled: list[tuple[Node, dict[str, Any]]] = []

    def build(self) -> Node:
        root = self._node(self._documents.root)
        while self._unfilled:
            node, schema = self._unfilled.pop()
            own = dict(self._keywords(schema, self._documents.context_of(schema)))
            others = own.pop("allOf", None)
            node.keywords.update(own if others is None else {"allOf": [Node(own), *others]})
        _refuse_endless_references(self._nodes.values())
        return root

    def _node(self, schema: Any) -> Node:
        if isinstance(schema, bool):
            return ANYTHING if schema else NOTHING
        if not isinstance(schema, dict):
            raise InvalidSchema("the JSON Schema has something that is not a schema where one is expected")
        if id(schema) not in self._nodes:
            self._nodes[id(schema)] = Node(has_default="default" in schema)
            self._unfilled.append((self._nodes[id(schema)], schema))
        return self._nodes[id(schema)]

    def _keywords(self, schema: dict[str, Any], context: Context) -> Iterator[tuple[str, Any]]:
        if context.draft <= 7 and "$ref" in schema:
            schema = {"$ref": schema["$ref"]}  # these drafts ignore the rest
        schema = {name: value for name, value in schema.items() if _is_in_draft(name, context.draft)}
        if schema.get("not") in ({}, True):
            yield "type", frozenset()
            return
        yield from _constraints(schema)
        yield from self._of_arrays(schema)
        yield from self._of_objects(schema)
        if "not" in schema:
            yield "not", self._node(schema["not"])
        if "if" in schema:
            yield "if", [self._node(schema.get(keyword, True)) for keyword in ("if", "then", "else")]
        if parts := [*self._combined(schema), *self._referenced(schema, "$ref", context)]:
            yield "allOf", parts
        if opaque := dict(self._opaque(schema, context)):
            yield "opaque", opaque

    def _of_arrays(self, schema: dict[str, Any]) -> Iterator[tuple[str, Any]]:
        first, rest = schema.get("prefixItems"), schema.get("items", schema.get("additionalItems"))
        if isinstance(rest, list):
            first, rest = rest, schema.get("additionalItems")
        if rest is None and _APPLICATORS.isdisjoint(schema) and "contains" not in schema:
            rest = schema.get("unevaluatedItems")
        if first is not None:
            yield "prefixItems", [self._node(each) for each in first]
        if rest is not None:
            yield "items", self._node(rest)
        if "contains" in schema:
            yield "contains", self._node(schema["contains"])
            yield "minContains", Bound(schema.get("minContains", 1))

    def _of_objects(self, schema: dict[str, Any]) -> Iterator[tuple[str, Any]]:
        for keyword in ("properties", "patternProperties"):
            if keyword in schema:
                yield keyword, {name: self._node(each) for name, each in schema[keyword].items()}
        unevaluated = schema.get("unevaluatedProperties") if _APPLICATORS.isdisjoint(schema) else None
        if (rest := schema.get("additionalProperties", unevaluated)) is not None:
            yield "additionalProperties", self._node(rest)
        if "propertyNames" in schema:
            yield "propertyNames", self._node(schema["propertyNames"])
        keywords = ("dependencies", "dependentRequired", "dependentSchemas")
        dependencies = [item for keyword in keywords for item in schema.get(keyword, {}).items()]
        if names := {name: each for name, each in dependencies if isinstance(each, list)}:
            yield "dependentRequired", names
        if schemas := {name: self._node(each) for name, each in dependencies if not isinstance(each, list)}:
            yield "dependentSchemas", schemas

    def _combined(self, schema: dict[str, Any]) -> Iterator[Node]:
        yield from map(self._node, schema.get("allOf", ()))
        for keyword in ("anyOf", "oneOf"):
            if keyword in schema:
                yield Node({"anyOf": [self._node(each) for each in schema[keyword]]})

    def _referenced(self, schema: dict[str, Any], keyword: str, context: Context) -> Iterator[Node]:
        if keyword not in schema:
            return
        if not isinstance(reference := schema[keyword], str):
            raise InvalidSchema(f"the JSON Schema has a {keyword} that is not a string")
        target = self._documents.target_of(reference, context)
        yield Node({"opaque": {keyword: reference}}) if target is None else self._node(target)

    def _opaque(self, schema: dict[str, Any], context: Context) -> Iterator[tuple[str, Any]]:
        for keyword in ("$dynamicRef", "$recursiveRef"):
            yield from ((keyword, target) for target in self._referenced(schema, keyword, context))
        for keyword in ("unevaluatedProperties", "unevaluatedItems"):
            is_entangled = not _APPLICATORS.isdisjoint(schema) or (keyword.endswith("Items") and "contains" in schema)
            if schema.get(keyword, True) is not True and is_entangled:
                yield keyword, [self._node(schema[keyword]), self._evaluating(schema, context)]

    def _evaluating(self, schema: dict[str, Any], context: Context) -> dict[str, Any]:
        """The parts of a schema that decide which properties and items count as evaluated."""
        own = dict([*self._of_objects(schema), *self._of_arrays(schema)])
        references = ("$ref", "$dynamicRef", "$recursiveRef")
        return {
            "names": [sorted(own.get(keyword, ())) for keyword in ("properties", "patternProperties")],
            "count": len(own.get("prefixItems", ())),
            "rest": ["additionalProperties" in own, "items" in own],
            "applied": [own.get("contains"), own.get("dependentSchemas"), *self._combined(schema)],
            "conditions": {name: self._node(schema[name]) for name in ("if", "then", "else") if name in schema},
            "references": [list(self._referenced(schema, keyword, context)) for keyword in references],
        }


def _is_in_draft(keyword: str, draft: int) -> bool:
    return draft >= _FIRST_DRAFTS.get(keyword, 0) and (keyword != "additionalItems" or draft < 2020)


def _constraints(schema: dict[str, Any]) -> Iterator[tuple[str, Any]]:
    """The keywords that have no schemas in them."""
    if "type" in schema:
        kinds = frozenset([schema["type"]] if isinstance(schema["type"], str) else schema["type"])
        yield "type", kinds | {"integer"} if "number" in kinds else kinds
    if "const" in schema or "enum" in schema:
        values = schema["enum"] if "enum" in schema else [schema["const"]]
        yield "enum", {key_of(each): each for each in values if key_of(each) == key_of(schema.get("const", each))}
    yield from ((keyword, Bound(schema[keyword])) for keyword in COUNTS if keyword in schema)
    yield from ((name, schema[name]) for name in ("pattern", "multipleOf", "uniqueItems", "required") if name in schema)
    for keyword in ("minimum", "maximum"):
        exclusive = schema.get(f"exclusive{keyword.title()}", False)  # a boolean in draft 4, later a number
        bounds = [Bound(schema[keyword], exclusive is True)] if keyword in schema else []
        if not isinstance(exclusive, bool):
            bounds.append(Bound(exclusive, is_exclusive=True))
        if bounds:
            yield keyword, max(bounds, key=lambda bound: strictness(keyword, bound))


def strictness(keyword: str, bound: Bound) -> tuple[Decimal, bool]:
    """Greater for the bound that allows less."""
    value = Decimal(bound.value)
    return value if keyword.startswith("min") else value.copy_negate(), bound.is_exclusive


def _refuse_endless_references(nodes: Iterable[Node]) -> None:
    """A schema may refer to itself only for a part of the value."""
    graph = {}
    for node in nodes:
        for each in (node, *node.keywords.get("allOf", ())):
            keywords = each.keywords
            graph[each] = [*keywords.get("allOf", ()), *keywords.get("anyOf", ()), keywords.get("not", ANYTHING)]
    graph.pop(ANYTHING, None)
    try:
        TopologicalSorter(graph).prepare()
    except CycleError:
        raise InvalidSchema("the JSON Schema has a circular $ref: a schema is defined by itself") from None
