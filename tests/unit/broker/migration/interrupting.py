"""Interrupts a migration."""

from collections.abc import Callable


class Interrupted(Exception):
    """Somebody pressed Ctrl-C."""


def after(size: int) -> Callable[[int], None]:
    """An `advance` that interrupts once so many bytes are copied."""
    left = size

    def advance(count: int) -> None:
        nonlocal left
        left -= count
        if left < 0:
            raise Interrupted

    return advance


def nothing(count: int) -> None:
    """Nobody looks."""
