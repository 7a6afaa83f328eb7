"""What LogMQ's own client is told about a refused Produce, where Kafka has one error code for several causes."""

from enum import IntEnum

from logmq.errors import RetriableError

CAUSE_TAG = 10_000
"""A tagged field of a partition in a Produce response, far above those of Kafka. Its one byte is a `RefusalCause`."""


class RefusalCause(IntEnum):
    """Why a batch was refused."""

    OTHER = 0
    DISK_FULL = 1
    """Unlike after other storage errors, nothing was stored."""
    REPLACED = 3
    """The broker refuses writes, because another has taken its backup over (`BrokerReplaced`). Nothing was stored."""
    KEYS_MOVED = 4
    """The batch was placed by an outdated key layout, and was not stored (`KeysMoved`)."""


class BrokerReplaced(RetriableError):
    """The broker refuses writes, because another has taken its backup over."""
