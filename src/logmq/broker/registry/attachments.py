"""Compares the metadata and rules of schemas by their meaning, since clients send them back in their own spelling."""

from typing import Any

import msgspec

from logmq.broker.registry.contents import Content, object_of
from logmq.wire.http.registry import Metadata

_RULE_LISTS = ("migrationRules", "domainRules", "encodingRules")
_RULE_DEFAULTS = {"kind": "TRANSFORM", "mode": "WRITEREAD"}


def are_same(given: Content, stored: Content, version: int) -> bool:
    """Whether a schema has the metadata and rules of a stored version. Neither has to name that version's number."""
    if (given.metadata, given.rule_set) == (stored.metadata, stored.rule_set):
        return True
    if stored.metadata is None and given.metadata is not None and not given.names_version:
        return False  # even empty metadata makes a new version, which then inherits none
    return _metadata(given, version) == _metadata(stored, version) and _rule_set(given) == _rule_set(stored)


def has_rule(content: Content, rule_type: str) -> bool:
    """Whether a schema has a rule of this type."""
    fields = object_of(content.rule_set)
    return any(rule.get("type") == rule_type for name in _RULE_LISTS for rule in fields.get(name) or ())


def _metadata(content: Content, version: int) -> dict[str, Any]:
    if not content.names_version:
        content = content.naming_version(version)
    fields = object_of(content.metadata)
    known = msgspec.convert(fields, Metadata)
    return fields | {
        "tags": {path: set(tags) for path, tags in (known.tags or {}).items()},
        "properties": _as_strings(known.properties or {}),
        "sensitive": set(known.sensitive or ()),
    }


def _rule_set(content: Content) -> dict[str, Any] | None:
    if content.rule_set is None:
        return None
    fields = _without_empty(object_of(content.rule_set))
    return fields | {name: [_rule(rule) for rule in fields.get(name, ())] for name in _RULE_LISTS}


def _rule(rule: dict[str, Any]) -> dict[str, Any]:
    rule = _RULE_DEFAULTS | _without_empty(rule)
    return rule | {"tags": set(rule.get("tags", ())), "params": _as_strings(rule.get("params", {}))}


def _without_empty(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value}


def _as_strings(values: dict[str, Any]) -> dict[str, str]:
    return {name: one if isinstance(one, str) else msgspec.json.encode(one).decode() for name, one in values.items()}
