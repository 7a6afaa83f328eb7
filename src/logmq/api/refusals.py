"""The errors for a bookmark, an argument or a header that LogMQ refuses, and would refuse in every attempt.

A task that does not catch such an error fails its job at once. Programs catch these errors as the usual `TypeError`,
`ValueError`, `RuntimeError` or `logmq.MessageTooLarge`.
"""

from typing import TypeGuard

from logmq.client.errors import SendError, ServerError
from logmq.errors import MessageTooLarge


class Refusal(Exception):
    """An error that no retry can cure."""


class RefusedTypeError(Refusal, TypeError):
    """A value cannot be stored, or does not fit its task."""


class RefusedValueError(Refusal, ValueError):
    """A header is not allowed."""


class RefusedRuntimeError(Refusal, RuntimeError):
    """A bookmark was saved within a transaction."""


class OversizedValue(ServerError, Refusal):
    """A bookmark or a call is too large. With the code `MESSAGE_TOO_LARGE`, this is also a `MessageTooLarge`."""


class _RefusingOversizedCalls:
    """A block that sends calls of tasks. It marks the error for a call that is too large as a refusal."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if isinstance(error, SendError) and _is_oversized(cause := error.__cause__):
            error.__cause__ = OversizedValue(cause.code, cause.reason)
        elif _is_oversized(error):
            raise OversizedValue(error.code, error.reason) from None


refusing_oversized_calls = _RefusingOversizedCalls()


def _is_oversized(error: BaseException | None) -> TypeGuard[ServerError]:
    return isinstance(error, ServerError) and isinstance(error, MessageTooLarge)


def has_refusal(error: BaseException) -> bool:
    """Whether an error is a refusal, or a group that has one, as from a TaskGroup."""
    return BaseExceptionGroup("", [error]).subgroup(_is_refusal) is not None


def _is_refusal(error: BaseException) -> bool:
    return isinstance(error.__cause__ if isinstance(error, SendError) else error, Refusal)
