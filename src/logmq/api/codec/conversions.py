"""How the values of a topic's type become bytes and back."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from logmq.api.codec.json_values import ValueChecks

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
    checks: ValueChecks | None = None
    """They refuse a value unless readers get all of it. None if readers always do."""

    def encode(self, value: Any) -> bytes:
        """Take one value through all steps. Raises: TypeError, ValueError."""
        try:
            data = self.write(value if type(value) is self.exact_type else self.accept(value))
            if self.checks is not None:
                self.checks.refuse_loss(value, data, self.read)
        except RecursionError:
            raise TypeError(TOO_DEEP) from None
        return data
