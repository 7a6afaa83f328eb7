"""Keeps the pickles of earlier releases usable. Programs store the values that the API returns in caches.

A frozen dataclass with slots is pickled as the list of its values. So a new field goes last, and has a default.
"""

from __future__ import annotations

from dataclasses import MISSING, fields
from typing import Any, TypeVar

T = TypeVar("T")


def loads_older_pickles(kind: type[T]) -> type[T]:
    """Give the fields that a pickle lacks their defaults. Put it above `@dataclass`."""
    kind.__setstate__ = _set_state  # type: ignore[attr-defined]
    return kind


def _set_state(value: Any, stored: list[object]) -> None:
    for index, field in enumerate(fields(value)):
        if index < len(stored):
            item = stored[index]
        elif field.default_factory is not MISSING:
            item = field.default_factory()
        else:
            item = field.default
        object.__setattr__(value, field.name, item)
