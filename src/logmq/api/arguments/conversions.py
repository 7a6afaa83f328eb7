"""How the values of a topic's type become bytes and back, in steps that can each take many values."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple


class Refusal(NamedTuple):
    """Why one of several values cannot be sent. The values before it can."""

    position: int
    error: Exception


@dataclass(frozen=True, slots=True)
class Conversions:
    """The steps for one type."""

    exact_type: type
    """Values of exactly this class need no `accept`."""
    accept: Callable[[Any], Any]
    """Returns what to write for a value. Raises: TypeError."""
    write: Callable[[Any], bytes]
    read: Callable[[bytes], Any]
    first_loss: Callable[[list[Any], list[bytes]], Refusal | None] | None = None
    """Takes values and their bytes, and finds the first that readers would not get whole. None if none can be."""

    def encode(self, value: Any) -> bytes:
        """Take one value through all steps. Raises: TypeError, ValueError."""
        data = self.write(self.accept(value))
        if self.first_loss is not None and (refusal := self.first_loss([value], [data])) is not None:
            raise refusal.error
        return data
