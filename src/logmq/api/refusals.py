"""The errors for a bookmark, an argument or a header that LogMQ refuses, and would refuse in every attempt.

A task that does not catch such an error fails its job at once. Programs catch these errors as the usual `TypeError`,
`ValueError`, `RuntimeError` or `logmq.MessageTooLarge`.
"""

from logmq.client.errors import ServerError


class Refusal(Exception):
    """An error that no retry can cure."""


class RefusedTypeError(Refusal, TypeError):
    """A value cannot be stored, or does not fit its task."""


class RefusedValueError(Refusal, ValueError):
    """A header is not allowed."""


class RefusedRuntimeError(Refusal, RuntimeError):
    """A bookmark was saved within a transaction."""


class OversizedBookmark(ServerError, Refusal):
    """A bookmark is too large. With the code `MESSAGE_TOO_LARGE`, this is also a `MessageTooLarge`."""


def has_refusal(error: BaseException) -> bool:
    """Whether an error is a refusal, or a group that has one, as from a TaskGroup."""
    return BaseExceptionGroup("", [error]).subgroup(Refusal) is not None
