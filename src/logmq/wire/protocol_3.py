"""What the clients and brokers of protocol 3, which is LogMQ 0.14, need from today's broker.

Delete this module, and the code that uses it, when the protocol number becomes 5.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

NUMBER = 3


def number_of_member(announcement: Mapping[str, Any]) -> int:
    """The protocol number in a member's announcement. Releases before 0.14 also announce 3, but count as 2."""
    number: int = announcement.get("format", NUMBER - 1)
    if number == NUMBER and "debounce" not in announcement:
        return NUMBER - 1
    return number
