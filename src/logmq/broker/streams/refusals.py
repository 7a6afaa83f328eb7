"""What the state of a stream does not permit. Nothing is stored, and the same request will fail again."""

from logmq.errors import RequestError
from logmq.limits import STREAM_COUNT_MAX


class StreamRefusal(RequestError):
    """The stream's state does not permit the request."""


# -- streams ---------------------------------------------------------------------------------------------------------


class UnknownStream(StreamRefusal):
    """The stream does not exist, or no longer does."""

    def __init__(self, name: str) -> None:
        super().__init__(f"there is no stream {name!r}; create it first")


class DeletedStream(StreamRefusal):
    """The stream was deleted, but still has forks."""

    def __init__(self, name: str) -> None:
        super().__init__(f"the stream {name!r} was deleted; only its forks remain")


class StreamExists(StreamRefusal):
    """The name is already taken, by a different stream or a topic that cannot become one."""

    def __init__(self, name: str, what: str) -> None:
        super().__init__(f"{name!r} already exists, {what}")


class TooManyStreams(StreamRefusal):
    """The limit on the number of streams is reached."""

    def __init__(self) -> None:
        super().__init__(f"stream limit reached ({STREAM_COUNT_MAX}); delete unused streams")


class OffsetGone(StreamRefusal):
    """The stream no longer has the offset, or does not reach it."""


# -- appends ---------------------------------------------------------------------------------------------------------


class ClosedStream(StreamRefusal):
    """The stream accepts no more appends."""

    def __init__(self, next_offset: int, epoch: int) -> None:
        super().__init__("the stream is closed, nothing can be appended")
        self.next_offset = next_offset
        self.epoch = epoch


class NothingToAppend(StreamRefusal):
    """There is no body, and the stream is not to be closed."""

    def __init__(self) -> None:
        super().__init__("there is nothing to append; only a request that closes the stream may have no body")


class NotMessages(StreamRefusal):
    """The body is not JSON, or an array of no messages."""


class TypeMissing(StreamRefusal):
    """The type of the body is unknown."""

    def __init__(self) -> None:
        super().__init__("the request has no content type")


class OtherType(StreamRefusal):
    """The stream, or the source of a fork, has another type."""

    def __init__(self, of: str, content_type: str) -> None:
        super().__init__(f"the {of} has the content type {content_type}; use the same type")


class SequenceRegression(StreamRefusal):
    """The writer's sequence number is not beyond the last one."""

    def __init__(self, last: str) -> None:
        super().__init__(f"the writer's last sequence number was {last!r}; the next must be greater")


class NotFromZero(StreamRefusal):
    """A producer's new epoch begins with another number."""

    def __init__(self) -> None:
        super().__init__("a new epoch must begin with sequence number 0")


class StaleEpoch(StreamRefusal):
    """The producer's epoch is older than its current one."""

    def __init__(self, epoch: int, current: int) -> None:
        super().__init__(f"stale producer epoch {epoch}; the current epoch is {current}")
        self.current = current


class SequenceGap(StreamRefusal):
    """Appends of the producer are missing before this one."""

    def __init__(self, expected: int, received: int) -> None:
        super().__init__(f"the producer's next sequence number is {expected}, not {received}")
        self.expected = expected
        self.received = received


# -- forks -----------------------------------------------------------------------------------------------------------


class DeletedSource(StreamRefusal):
    """The source was deleted, but still has other forks."""


class ForkBeyondEnd(StreamRefusal):
    """The source does not reach the offset."""

    def __init__(self) -> None:
        super().__init__("the source ends before this offset")


class ForkBeforeStart(StreamRefusal):
    """The source no longer has the offset."""

    def __init__(self) -> None:
        super().__init__("the source no longer has this offset")


class ForkBeyondAppend(StreamRefusal):
    """The sub-offset is beyond what was appended at a time."""

    def __init__(self, size: int) -> None:
        super().__init__(f"the sub-offset is too large: the append at this offset has the size {size}")
