"""What the error of a failed job says about its cause: the type of the exception, and the place in the code.

An error is a summary, which a Python traceback may follow (api/jobs/reasons.py). Failures have the same cause if they
agree in the task, the exception, and the file, function and statement of the application's innermost frame. Line
numbers and directories do not count, since they change from one release to the next.

After `raise ... from error`, or an exception in an `except` block, a traceback has several exceptions. The last one is
the cause, and the others are its *chain*, which divides the failures further.
"""

import re
from functools import lru_cache
from typing import NamedTuple
from zlib import crc32

_TEXT_LENGTH_MAX = 120
_LINKS_MAX = 4
_CHAINING = re.compile(
    r"(?<!\n)\n++(?:The above exception was the direct cause of the following exception"
    r"|During handling of the above exception, another exception occurred):\n+"
)
_MESSAGE = re.compile(r"^(?:  \| )?(?!Traceback \(most)(\S.*)", re.MULTILINE)
_TRACEBACK = re.compile(r'\n(?:[ +]*(?:Exception Group )?Traceback \(most|[ |]+File ")')
_STACK = re.compile(
    r"[+|] (?:Exception Group )?Traceback \(most recent call last\):(?:\n +\|   .*)*"
    r"|Traceback \(most recent call last\):\r?(?:\n  .*)*"
)
"""The frames under a title, in an exception group or outside one. The exception's message is not indented."""
_FRAME = re.compile(r'File "([^"\n]*)", line ([0-9]{1,9}), in ([^\n]*)(?:\n[ |]{4,}(?![ |]|File ")([^\n]*))?')
_EXCEPTION = re.compile(r"[A-Za-z_][\w.<>]*(?=: |$)")
_VARIABLE = re.compile(r"\S*[0-9]\S*")
_LIBRARY = re.compile(r"^<frozen |/(?:site-packages|dist-packages|lib/python3[^/]*|Lib|logmq)/")
_COMPILED = re.compile(r"<.*>|(?![/\\]|[A-Za-z]:).*\.(?:py|pyx|pxd|pxi)")


class Cause(NamedTuple):
    """Why a job has failed. Failures with the same `id` make a group."""

    id: str
    task: str | None
    exception: str
    """For an error that is no exception, its first line without numbers and ids."""
    place: str | None
    """Such as `billing.py:42 in charge`; None without a traceback."""


class Chain(NamedTuple):
    """The exceptions that have led to a cause. `id` covers both, and differs from that of the cause."""

    id: str
    links: tuple[str, ...]
    """Such as `KeyError at rows.py:7 in parse`. The last one was raised first."""


def summary_of(error: str) -> str:
    """An error without its traceback."""
    if summary := _repeated_summary(error):
        return summary
    traceback = _TRACEBACK.search(error)
    return error if traceback is None else error[: traceback.start()]


def _repeated_summary(error: str) -> str:
    """The summary if the traceback ends with it, and otherwise nothing. Its message may itself quote a traceback."""
    starts = [found.start() for found in _TRACEBACK.finditer(error)]
    return next((error[:start] for start in reversed(starts) if error.endswith(error[:start])), "")


def cause_of(task: str | None, error: str) -> Cause:
    """The cause of a failure with this error."""
    summary = _repeated_summary(error)
    return _cause_in(task, error.partition("\n")[0], error.removeprefix(summary).removesuffix(summary))


def chain_of(cause: Cause, error: str) -> Chain:
    """The chain of an error with this cause. Of a long one, only the exceptions that were raised first count."""
    summary = _repeated_summary(error)
    tracebacks = error.removeprefix(summary or error.partition("\n")[0]).removesuffix(summary)
    links: dict[str, str] = {}  # a loop that retries may repeat a link any number of times
    for traceback in _CHAINING.split(tracebacks)[:-1]:
        if len(links) < _LINKS_MAX and (message := _MESSAGE.search(traceback)):
            link = _cause_in(cause.task, message[1], traceback)
            links[link.id] = link.exception if link.place is None else f"{link.exception} at {link.place}"
    return Chain(_id_of(cause.id, *links), tuple(reversed(links.values())))


def _cause_in(task: str | None, message: str, traceback: str) -> Cause:
    first_line = message[:_TEXT_LENGTH_MAX]
    named = _EXCEPTION.match(first_line)
    exception = _VARIABLE.sub("…", first_line) if named is None else named[0]

    frames = [frame for stack in _STACK.findall(traceback) for frame in _FRAME.findall(stack)]
    if not frames:
        return Cause(_id_of(task, exception), task, exception, None)
    package = (task or "").partition(".")[0]
    own = [frame for frame in frames if _is_own(frame[0], package)]
    # A program that is frozen, or run with `python -c`, has nothing but frames that look compiled.
    surely_own = [frame for frame in own if not looks_compiled(frame[0]) or frame[0].startswith(f"{package}/")]
    path, line, function, statement = (surely_own or own or frames)[-1]
    file = path.replace("\\", "/").rpartition("/")[2]
    place = f"{file}:{line} in {function}"[:_TEXT_LENGTH_MAX]
    return Cause(_id_of(task, exception, file, function, statement), task, exception, place)


def looks_compiled(path: str) -> bool:
    """Whether a frame's path looks like that of compiled or generated code, and so does not show where it is installed.

    Cython keeps the relative path of its build, such as `lib/sqlalchemy/engine/_result_cy.py`. Generated code has a
    name such as `<string>`. Python gives an imported module an absolute path.
    """
    return _COMPILED.fullmatch(path) is not None


@lru_cache(maxsize=1_000)
def _is_own(path: str, package: str) -> bool:
    """Whether a file may belong to the application, which may be installed like a library."""
    path = path.replace("\\", "/")
    return f"-packages/{package}/" in path or _LIBRARY.search(path) is None


def _id_of(*parts: str | None) -> str:
    text = "\n".join([part or "" for part in parts])
    return f"{crc32(text.encode()):08x}"
