"""Does what another thread might do between any two instructions of a function, without depending on luck."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType


@contextmanager
def interrupted(function: Callable[..., object], action: Callable[[int], object]) -> Iterator[list[int]]:
    """Call `action` before each instruction that this thread runs in `function`, with the instruction's number.

    Yields the list of the numbers so far.
    """
    numbers: list[int] = []

    def trace(frame: FrameType, event: str, _: object) -> object:
        if not frame.f_code.co_qualname.startswith(function.__qualname__):  # comprehensions have frames of their own
            return None
        frame.f_trace_opcodes = True
        if event == "opcode":
            numbers.append(len(numbers))
            action(numbers[-1])
        return trace

    earlier = sys.gettrace()
    sys._getframe().f_trace_opcodes = True  # Python 3.12 reports instructions only if a frame has asked beforehand
    sys.settrace(trace)
    try:
        yield numbers
    finally:
        sys.settrace(earlier)
