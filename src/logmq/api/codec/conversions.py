"""How the values of a topic's type become bytes and back."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

TOO_DEEP = "the value is nested too deeply for JSON, or contains itself"


@dataclass(frozen=True, slots=True)
class Conversions:
    """The steps for one type."""

    exact_type: type
    """Values of exactly this class need no `accept`."""
    accept: Callable[[Any], Any]
    """Returns what to write for a value. Raises: TypeError."""
    write: Callable[[Any], bytes]
    read: Callable[[bytes], Any]
    refuse_loss: Callable[[Any, bytes, Callable[[bytes], Any]], None] | None = None
    """Takes a value, its bytes and `read`, and raises unless readers get the whole value. None if they always do."""

    def encode(self, value: Any) -> bytes:
        """Take one value through all steps. Raises: TypeError, ValueError."""
        try:
            data = self.write(self.accept(value))
            if self.refuse_loss is not None:
                self.refuse_loss(value, data, self.read)
        except RecursionError:
            raise TypeError(TOO_DEEP) from None
        return data
