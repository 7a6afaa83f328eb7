"""The full names of Avro's named types (Avro 1.12, "Names")."""

from collections.abc import Container, Mapping
from typing import Any


def full_name(schema: Mapping[str, Any], space: str) -> str:
    """The full name of a type defined in this namespace. Up to its last dot, it is the namespace of nested types."""
    return _qualified(str(schema["name"]), str(schema.get("namespace", space) or ""))


def resolved(name: str, space: str, known: Container[str]) -> str:
    """The full name that `name` refers to in this namespace. The type may be unknown."""
    full = _qualified(name, space)
    return name if full not in known and name in known else full


def _qualified(name: str, space: str) -> str:
    return f"{space}.{name}" if space and "." not in name else name
