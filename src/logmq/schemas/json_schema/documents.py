"""A JSON Schema and its references: validates them, and finds what a `$ref` points to. Nothing is ever fetched."""

from contextlib import suppress
from functools import cache
from typing import Any, NamedTuple, NoReturn
from urllib.parse import unquote, urljoin

import jsonschema_rs

from logmq.errors import shown
from logmq.schemas.errors import InvalidSchema
from logmq.schemas.json_text import read_json
from logmq.schemas.values import Source

_META_SCHEMAS = {
    4: "http://json-schema.org/draft-04/schema",
    6: "http://json-schema.org/draft-06/schema",
    7: "http://json-schema.org/draft-07/schema",
    2019: "https://json-schema.org/draft/2019-09/schema",
    2020: "https://json-schema.org/draft/2020-12/schema",
}
_DEFAULT_DRAFT = 7
_TOLERATED = ("uniqueItems", "minItems")
"""Confluent accepts lists that are empty or have duplicates, such as `"required": []` in draft 4."""
_TOLERATED_FOR_KEYWORDS = (["examples", "type"], ["$comment", "type"], ["deprecated", "type"], ["$id", "pattern"])
"""Rules of the meta-schemas that generators break, and that do not affect which values a schema accepts."""


class Context(NamedTuple):
    """What the meaning of a part of a document depends on."""

    draft: int
    base: str
    """The URI to which its references are relative."""
    resource: Any
    """The nearest enclosing schema with an id, where pointers begin."""
    document: Any


class Documents:
    """The parsed texts of a schema and its references."""

    def __init__(self, source: Source) -> None:
        self._contexts: dict[int, Context] = {}
        self._resources: dict[str, Any] = {}
        self._anchors: dict[tuple[int, str], Any] = {}
        self._validated: set[int] = set()
        self.root = self._add("", source.text)
        self._named = {name: self._add(name, text) for name, text in dict(reversed(source.references)).items()}
        self._validate(self.root, _draft_of(self.root))

    def context_of(self, schema: dict[str, Any]) -> Context:
        """The context of an object in one of the documents."""
        return self._contexts[id(schema)]

    def target_of(self, reference: str, context: Context) -> Any:
        """The valid schema that a `$ref` points to, or None for a draft's meta-schema. Raises: InvalidSchema."""
        address, _, fragment = reference.partition("#")
        if _draft_named(address) is not None:
            return None
        # Some generators give every part an id, and still mean the whole document by "#".
        for resource in self._resources_at(address, context) if address else (context.resource, context.document):
            with suppress(LookupError, TypeError, ValueError):
                target = self._part(resource, unquote(fragment))
                break
        else:
            raise InvalidSchema(f"the $ref {shown(reference)} points to nothing in the schema or in its references")
        self._validate(target, self.context_of(target).draft if isinstance(target, dict) else _DEFAULT_DRAFT)
        return target

    def _add(self, name: str, text: str) -> Any:
        document = read_json(text)
        self._resources.setdefault(name, document)
        self._index(document, Context(_draft_of(document), name, document, document))
        return document

    def _index(self, value: Any, context: Context) -> None:
        if isinstance(value, dict):
            own_id = value.get("id" if context.draft == 4 else "$id")
            address, _, anchor = (own_id if isinstance(own_id, str) else "").partition("#")
            if address:
                context = context._replace(base=_joined(context.base, address), resource=value)
                self._resources.setdefault(context.base, value)
            for name in (anchor, value.get("$anchor"), value.get("$dynamicAnchor")):
                if name and isinstance(name, str):
                    self._anchors.setdefault((id(context.resource), name), value)
            self._contexts[id(value)] = context
        if isinstance(value, (dict, list)):
            for part in value.values() if isinstance(value, dict) else value:
                self._index(part, context)

    def _resources_at(self, address: str, context: Context) -> list[Any]:
        """A reference is found by its name as the `$ref` spells it, or by the full URI of its name or its id."""
        uri = _joined(context.base, address)
        if address in self._named:
            return [self._named[address]]
        if uri in self._resources:
            return [self._resources[uri]]
        return [document for name, document in self._named.items() if _joined(context.base, name) == uri]

    def _part(self, resource: Any, fragment: str) -> Any:
        if fragment and not fragment.startswith("/"):
            return self._anchors[id(resource), fragment]
        for step in fragment.split("/")[1:]:
            resource = resource[int(step) if isinstance(resource, list) else step.replace("~1", "/").replace("~0", "~")]
        return resource

    def _validate(self, schema: Any, draft: int) -> None:
        if isinstance(schema, bool) or id(schema) in self._validated:
            return
        self._validated.add(id(schema))
        if not (validator := _meta_validator(draft)).is_valid(schema):
            for error in validator.iter_errors(schema):
                if not _is_tolerated(error):
                    place = "/".join(["#", *map(str, error.instance_path)])
                    raise InvalidSchema(f"the JSON Schema is invalid at {place}: {error.message}")


def _is_tolerated(error: jsonschema_rs.ValidationError) -> bool:
    if isinstance(error.kind, jsonschema_rs.ValidationErrorKind.AnyOf):  # as for anything below `items`
        return any(all(map(_is_tolerated, errors)) for errors in error.kind.context)
    return error.schema_path[-1] in _TOLERATED or error.schema_path[-2:] in _TOLERATED_FOR_KEYWORDS


def _draft_of(document: Any) -> int:
    named = document.get("$schema") if isinstance(document, dict) else None
    return _draft_named(str(named).rstrip("#")) or _DEFAULT_DRAFT


def _draft_named(uri: str) -> int | None:
    rest = uri.partition("://")[2]
    return next((draft for draft, known in _META_SCHEMAS.items() if known.partition("://")[2] == rest), None)


def _joined(base: str, address: str) -> str:
    try:
        return urljoin(base, address).removeprefix("./")
    except ValueError:
        return address


@cache
def _meta_validator(draft: int) -> jsonschema_rs.Validator:
    """The library has the meta-schemas built in. A client's schema is only ever the value that it checks."""
    uri = _META_SCHEMAS[draft]
    return jsonschema_rs.validator_for({"$schema": uri, "$ref": uri}, validate_formats=False, retriever=_refuse)


def _refuse(uri: str) -> NoReturn:
    raise ValueError(f"{uri} is not fetched")
