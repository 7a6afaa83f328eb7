"""The broker's errors as they are sent to a worker or another broker: class names, message and attributes.

Any subclass of LogMQError arrives as itself, wherever it is defined. One that the receiver does not know, because it
runs an earlier version, becomes its nearest base class that it does.
"""

from collections.abc import Iterator

import msgspec

from logmq.errors import LogMQError

Fact = int | str | None


class EncodedError(msgspec.Struct, frozen=True, array_like=True):
    """An error as it is sent. `kinds` are the names of its classes, the most specific first."""

    kinds: list[str]
    sentence: str
    facts: dict[str, Fact]


def _lineage(kind: type[LogMQError]) -> list[str]:
    return [one.__name__ for one in kind.__mro__ if issubclass(one, LogMQError)]


def _classes(kind: type[LogMQError] = LogMQError) -> Iterator[type[LogMQError]]:
    yield kind
    for subclass in kind.__subclasses__():
        yield from _classes(subclass)


def _class_of(names: list[str]) -> type[LogMQError]:
    """The most specific of these classes that is known here. If several have one name, their bases decide."""
    for number, name in enumerate(names):
        known = [kind for kind in _classes() if kind.__name__ == name]
        if known:
            return next((kind for kind in known if _lineage(kind) == names[number:]), known[0])
    return LogMQError


def failure_of(error: LogMQError) -> EncodedError:
    """Convert an error for sending."""
    facts = {name: fact for name, fact in vars(error).items() if isinstance(fact, Fact)}
    return EncodedError(_lineage(type(error)), str(error), facts)


def error_of(failure: EncodedError) -> LogMQError:
    """Convert it back to an error with the same message and attributes."""
    kind = _class_of(failure.kinds)
    error = kind.__new__(kind)
    LogMQError.__init__(error, failure.sentence)
    for name, fact in failure.facts.items():
        setattr(error, name, fact)
    return error
