"""Replaces functions of classes and modules, and puts them back."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import wraps
from typing import Any

Function = Callable[..., Any]


class Patches:
    """The replacements that are in effect. Not thread-safe."""

    def __init__(self) -> None:
        self._originals: list[tuple[object, str, Function]] = []

    def replace(self, owner: object, name: str, function: Function) -> None:
        """Set an attribute until `undo` is called."""
        self._originals.append((owner, name, getattr(owner, name)))
        setattr(owner, name, function)

    def wrap(self, owner: type, name: str, wrapper: Function) -> None:
        """Call `wrapper(original, self, ...)` instead of a method."""
        original = getattr(owner, name)

        @wraps(original)
        def blocking(*arguments: Any, **named: Any) -> Any:
            return wrapper(original, *arguments, **named)

        @wraps(original)
        async def asynchronous(*arguments: Any, **named: Any) -> Any:
            return await wrapper(original, *arguments, **named)

        self.replace(owner, name, asynchronous if inspect.iscoroutinefunction(original) else blocking)

    def undo(self) -> None:
        """Put all originals back."""
        while self._originals:
            setattr(*self._originals.pop())
