"""The content of a schema, which decides whether two are the same, and the checksums that follow from it."""

import hashlib
from collections.abc import Callable
from typing import Any
from uuid import UUID

import msgspec
from msgspec import Struct

from logmq.wire.http.registry import Reference

_VERSION_PROPERTY = "confluent:version"
"""The property with which Confluent's clients make a new version out of a schema that the subject already has."""


class Content(Struct, frozen=True, gc=False, omit_defaults=True):
    """A schema without its id. `metadata` and `rule_set` are JSON objects, as `json_text` writes them."""

    type: str
    text: str
    references: tuple[Reference, ...] = ()
    metadata: str | None = None
    rule_set: str | None = None
    referenced_ids: tuple[int, ...] = ()
    """The ids of the schemas in `referenced`: after a permanent deletion, a version number can name another schema.

    Empty if one of them was missing when the schema was imported.
    """

    @property
    def referenced(self) -> list[tuple[str, int]]:
        """The subject and number of each version that it refers to, sorted."""
        return sorted({(reference.subject, reference.version) for reference in self.references})

    @property
    def size(self) -> int:
        """About the bytes that it takes."""
        size = _size(self.text)
        if self.metadata or self.rule_set:
            size += _size(self.metadata or "") + _size(self.rule_set or "")
        for reference in self.references:
            size += _size(reference.name) + _size(reference.subject) + 300
        return size

    @property
    def digest(self) -> str:
        """32 hexadecimal digits that no other content has."""
        return hashlib.sha256(msgspec.json.encode(self)).hexdigest()[:32]

    @property
    def guid(self) -> str:
        """The GUID that Confluent's registry gives the same text and references: their MD5, which may collide."""
        md5 = hashlib.md5(self.text.encode(), usedforsecurity=False)
        for reference in self.references:
            md5.update(f"{reference.name}{reference.subject}".encode() + reference.version.to_bytes(4, signed=True))
        md5.update(f"{self.metadata or ''}{self.rule_set or ''}".encode())
        return str(UUID(bytes=md5.digest()))

    @property
    def properties(self) -> dict[str, Any]:
        """The properties in its metadata."""
        found = object_of(self.metadata).get("properties")
        return found if isinstance(found, dict) else {}

    @property
    def reserved_fields(self) -> set[str]:
        """The names that its metadata forbids for fields."""
        names = str(self.properties.get("confluent:reserved") or "").split(",")
        return {name.strip() for name in names} - {""}

    @property
    def names_version(self) -> bool:
        """Whether its metadata ties it to one version."""
        return _VERSION_PROPERTY in self.properties

    def naming_version(self, version: int) -> Content:
        """A copy of the content whose metadata ties it to this version."""
        return msgspec.structs.replace(self, metadata=merged(self.metadata, _naming(version)))

    def matcher(self) -> Callable[[Content, int], bool]:
        """Tests whether this is the content of a version, given with its number.

        It need not repeat the number in that version's metadata. The test parses nothing, as it runs for each version.
        """
        template = "" if self.names_version else self.naming_version(0).metadata or ""

        def matches(stored: Content, version: int) -> bool:
            if self.text != stored.text:
                return False
            named = template.replace(f'"{_VERSION_PROPERTY}":"0"', f'"{_VERSION_PROPERTY}":"{version}"')
            return self == stored or msgspec.structs.replace(self, metadata=named) == stored

        return matches


def _size(text: str) -> int:
    return len(text) if text.isascii() else len(text.encode())


def _naming(version: int) -> str:
    return json_text({"properties": {_VERSION_PROPERTY: str(version)}})


def json_text(fields: dict[str, Any]) -> str:
    """An object as JSON that is the same for equal objects."""
    return msgspec.json.encode(fields, order="sorted").decode()


def object_of(text: str | None) -> dict[str, Any]:
    """Parse the JSON text of an object. None stands for an empty object."""
    return {} if text is None else msgspec.json.decode(text, type=dict[str, Any])


def merged(*layers: str | None) -> str | None:
    """Merge metadata or rule sets. Later layers win: by key in objects, and by name in lists of rules."""
    given = [layer for layer in layers if layer is not None]
    if len(given) <= 1:
        return given[0] if given else None
    fields: dict[str, Any] = {}
    for layer in given:
        for key, value in object_of(layer).items():
            fields[key] = _merged_field(fields.get(key), value)
    return json_text(fields)


def _merged_field(before: Any, after: Any) -> Any:
    if isinstance(before, dict) and isinstance(after, dict):
        return before | after
    if isinstance(before, list) and isinstance(after, list):
        return list({str(one.get("name") if isinstance(one, dict) else one): one for one in before + after}.values())
    return after
