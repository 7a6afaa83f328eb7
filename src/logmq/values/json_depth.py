"""Measures how deeply JSON is nested, without parsing it.

Python's parsers give up at a depth that depends on the interpreter and on their caller's stack. So JSON that the broker
could parse may still be too deep for a client, which would then fail on a whole response that contains it.
"""

from array import array
from itertools import accumulate

_AS_STEPS = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
_NOT_OPENING = bytes(set(range(256)) - set(b"[{"))
_OTHER_BYTES = bytes(set(range(256)) - set(b'[{]}"'))


def is_deeper_than(json: bytes, depth_max: int) -> bool:
    """Whether arrays and objects are nested more than `depth_max` levels deep. Invalid JSON may get either answer."""
    if len(json) <= depth_max or len(json.translate(None, _NOT_OPENING)) <= depth_max:
        return False

    without_escapes = json.replace(b"\\\\", b"").replace(b'\\"', b"")
    steps_and_quotes = without_escapes.translate(_AS_STEPS, _OTHER_BYTES).replace(b'""', b"")
    steps = b"".join(steps_and_quotes.split(b'"')[::2])  # every other part is in a string
    return max(accumulate(array("b", steps)), default=0) > depth_max
