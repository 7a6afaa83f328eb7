"""The text that tells the broker why an attempt failed.

For an exception it is its type and message, and then its traceback:

    ValueError: nobody is not an address
    Traceback (most recent call last):
      File "mail.py", line 12, in deliver
        raise ValueError(f"{email.to} is not an address")
    ValueError: nobody is not an address

If that is too long, frames are replaced by `...`, beginning with those of libraries.
"""

import re
import traceback
from bisect import bisect_right
from collections.abc import Iterable
from pathlib import Path

from logmq.limits import JOB_REASON_SIZE_MAX
from logmq.values.arguments import checked
from logmq.wire.failure_causes import looks_compiled

TRACEBACK_TITLE = "Traceback (most recent call last):\n"
_OMISSION = "  ...\n"
_PART_COUNT_MIN = 6
"""In a reason that is too long, messages and frames are shortened so that about this many always fit."""
_FRAME = re.compile(r'[ |]+File "(.*)", line ')
_CARETS = re.compile(r"^[ |]+[~^]+\n", re.MULTILINE)
_INSTALLED = re.compile(r".*(?:site|dist)-packages[/\\][^/\\]+")
_OTHER_LIBRARIES = (str(Path(traceback.__file__).parent), str(Path(__file__).parents[2]))
"""How the file names of the standard library and of LogMQ begin."""
_UNKNOWN_LIBRARY = "<compiled>"


def reason_text(reason: object) -> str:
    """The text for a reason or an exception. The broker marks the cut if a text is too long. Raises: TypeError."""
    if not isinstance(reason, BaseException):
        return _encodable(checked(reason, str, "reason"), JOB_REASON_SIZE_MAX)
    reason, entries = _formatted(reason)
    summary = "".join(traceback.format_exception_only(reason)).strip()
    if reason.__traceback__ is None and reason.__cause__ is None:
        return _encodable(summary, JOB_REASON_SIZE_MAX)
    return with_traceback(summary, entries)


def printable(error: BaseException) -> BaseException:
    """The error, or a substitute with its traceback if Python cannot format it, as with a faulty `__getattr__`."""
    return _formatted(error)[0]


def _formatted(error: BaseException) -> tuple[BaseException, list[str]]:
    """What `printable` returns, and the entries of its traceback."""
    try:
        return error, traceback.format_exception(error)
    except Exception as obstacle:
        text = f"{type(error).__qualname__} was raised, and printing it has raised {type(obstacle).__qualname__}"
    substitute = RuntimeError(text).with_traceback(error.__traceback__)
    return substitute, traceback.format_exception(substitute)


def with_traceback(summary: str, entries: Iterable[str], size_max: int = JOB_REASON_SIZE_MAX) -> str:
    """A summary followed by the entries of a traceback, of which the least useful are left out if they do not fit."""
    parts = [_encodable(part, size_max) for part in (f"{summary}\n", *entries)]
    if _size("".join(parts)) <= size_max:
        return "".join(parts).rstrip()

    parts = [_shortened(_CARETS.sub("", part), size_max // _PART_COUNT_MIN) for part in parts]
    order = _by_importance(parts)

    def text_with(count: int) -> str:
        kept = set(order[:count])
        shown = [index for index in range(len(parts)) if index in kept or index - 1 in kept]
        return "".join([parts[index] if index in kept else _OMISSION for index in shown]).rstrip()

    return text_with(bisect_right(range(1, len(order) + 1), size_max, key=lambda count: _size(text_with(count))))


def _by_importance(parts: list[str]) -> list[int]:
    """The indexes of a summary and of the entries that follow it. Among equals, later entries come first."""
    backwards = range(len(parts) - 1, -1, -1)
    libraries = {index: _library_of(found[1]) for index in backwards if (found := _FRAME.match(parts[index]))}
    frames = list(libraries)
    texts = [index for index in backwards if index not in libraries]
    messages = [index for index in texts if index - 1 in libraries]
    own = [index for index in frames if not libraries[index]]
    # The program may be installed like a library. Its frames are then among those that call into another package.
    callers = [index for index in frames if libraries[index] != libraries.get(index + 1)]

    last_title = next((index for index in texts if parts[index] == TRACEBACK_TITLE), 0)
    handler = [index for index in own or frames if index > last_title][-1:]
    root_cause = messages[-1:]
    essentials = [0, last_title, *handler, *own[:1], *root_cause, *frames[:1]]
    return list(dict.fromkeys([*essentials, *texts, *own, *callers, *frames]))


def _library_of(path: str) -> str:
    """The directory of the library that has this file; empty for the program's own files."""
    if installed := _INSTALLED.match(path):
        return installed[0]
    if looks_compiled(path):
        return _UNKNOWN_LIBRARY
    return next(filter(path.startswith, _OTHER_LIBRARIES), "")


def _encodable(text: str, size_max: int) -> str:
    return text[: size_max + 1].encode(errors="backslashreplace").decode()


def _size(text: str) -> int:
    return len(text.encode())


def _shortened(part: str, size_max: int) -> str:
    if _size(part) <= size_max:
        return part
    return part.encode()[: size_max - 4].decode(errors="ignore") + "...\n"
