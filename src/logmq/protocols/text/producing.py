"""Turns the results of a SEND, or of a run of PRODUCE lines, into an answer for each line.

    lines    a: 1    b: 2    a: 3                order   0 1 0
    appends  [a: 1, 3]  [b: 2]                   one call of the broker, one commit
    answers  OK 0    OK 0    OK 5                each partition's answers in order, merged by `order`

Lines that cannot be stored (no such partition, too large) are answered with their error and left out of the appends.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from typing import Protocol

from logmq.broker.producing.contents import Content
from logmq.broker.producing.partitioner import Partitioner
from logmq.broker.producing.rules import RecordRefused
from logmq.errors import LogMQError
from logmq.limits import KIB
from logmq.model import Format
from logmq.protocols.ingest import Origin, ProducedValues, TopicWriter, ValuesOutcome, open_topic
from logmq.protocols.text.answers import acks, error_line
from logmq.protocols.text.requests import Done, ProduceMessages, Send
from logmq.storage.engine import Appended, Appending, AppendResult

type Refusal = tuple[LogMQError, int]
"""An error and the number of lines that it answers."""


class Pending(Protocol):
    """A request that is being stored, while later ones may start."""

    @property
    def command(self) -> str:
        """Its name in the metrics."""
        ...

    @property
    def size(self) -> int:
        """The bytes that it counts as in the connection's queue."""
        ...

    @property
    def done(self) -> bool:
        """Whether the answers are known."""
        ...

    @property
    def errors(self) -> Sequence[Refusal]:
        """What went wrong; filled in by `answers`."""
        ...

    def answers(self) -> bytes:
        """The answer to each of its lines. May be called once it is `done`."""
        ...


class Refused:
    """A request that has failed, and whose answer has to wait for those before it."""

    __slots__ = ("command", "errors")

    size = KIB
    done = True

    def __init__(self, command: str, error: LogMQError) -> None:
        self.command = command
        self.errors = [(error.with_traceback(None), 1)]

    def answers(self) -> bytes:
        """The ERR line for the first error."""
        return error_line(self.errors[0][0])


class PendingProduce:
    """A request whose messages are being appended."""

    __slots__ = ("_order", "_outcomes", "errors", "future", "size")

    command = ProduceMessages.command

    def __init__(self, request: ProduceMessages, produced: ProducedValues) -> None:
        self._outcomes, self.future = produced
        """The future is None if there was nothing to append."""
        self._order = request.order
        self.size = request.size
        """Bytes of the request's lines."""
        self.errors: list[Refusal] = []
        """What went wrong; filled in by `answers`."""

    @property
    def done(self) -> bool:
        """Whether the answers are known."""
        return self.future is None or self.future.done()

    def answers(self) -> bytes:
        """The answer to each line, in order. May be called once it is `done`."""
        results = iter(() if self.future is None else self.future.result())
        answers = [_answers(outcome, results, self.errors) for outcome in self._outcomes]
        if self._order is None or len(self._order) == len(answers):  # a line for each partition
            return b"".join(answers)
        deal = [iter(each.splitlines(keepends=True)).__next__ for each in answers]
        return b"".join([deal[slot]() for slot in self._order])


class PendingSend:
    """A SEND whose message is being appended."""

    __slots__ = ("_index", "errors", "future", "size")

    command = Send.command

    def __init__(self, future: Appending, index: int, size: int) -> None:
        self.future = future
        self._index = index
        self.size = size
        self.errors: list[Refusal] = []

    @property
    def done(self) -> bool:
        """Whether the answer is known."""
        return self.future.done()

    def answers(self) -> bytes:
        """`OK` and the id of the job. May be called once it is `done`."""
        (result,) = self.future.result()
        if isinstance(result, Appended):
            return b"OK %d-%d\n" % (self._index, result.first_offset)
        return _refuse(result, 1, self.errors)


async def send(origin: Origin, partitioner: Partitioner, request: Send) -> PendingSend:
    """Start to append the message of a SEND. An unused topic becomes a batch topic. Raises: LogMQError."""
    await open_topic(origin, request.topic, Format.BATCH, lambda _: True)
    content = Content(request.message, request.key, request.headers)
    try:
        (encoded,), appending = await TopicWriter(origin, request.topic, partitioner, request.index).produce([content])
    except RecordRefused as refused:
        raise refused.cause from None
    if origin.session.rates.produce is not None:
        origin.session.rates.produce.spend(len(encoded.append.data))
    return PendingSend(appending, encoded.append.partition.index, len(request.message) + KIB)


class InFlight:
    """A client's appends and acknowledgements that are not answered yet, in order."""

    __slots__ = ("gathered", "requests", "size")

    def __init__(self) -> None:
        self.requests: deque[Pending] = deque()
        self.size = 0
        """The bytes of their lines."""
        self.gathered = False
        """Whether a message that was gathered (gathering.py) has to be answered before them."""

    def __bool__(self) -> bool:
        return self.gathered or bool(self.requests)

    @property
    def has_appends(self) -> bool:
        """Whether there is anything but DONE requests. Those come first, since none starts while this is true."""
        return self.gathered or (bool(self.requests) and self.requests[-1].command != Done.command)

    def add(self, pending: Pending) -> None:
        """Add one after all others."""
        self.requests.append(pending)
        self.size += pending.size

    def take_done(self) -> Iterator[Pending]:
        """Remove those that are done, up to the first one that is not."""
        requests = self.requests
        while requests and requests[0].done and not self.gathered:
            pending = requests.popleft()
            self.size -= pending.size
            yield pending

    def clear(self) -> None:
        """Drop them: the client is gone."""
        self.requests.clear()


def _answers(outcome: ValuesOutcome, results: Iterator[AppendResult], errors: list[Refusal]) -> bytes:
    """The answers to the lines for one partition. Consumes a result if there was an append, and adds to `errors`."""
    if outcome.error is not None:
        return _refuse(outcome.error, outcome.count, errors)
    appended = b""
    if outcome.offsets is not None:
        result = next(results)
        if isinstance(result, Appended):
            appended = acks(result.first_offset, outcome.offsets)
        else:
            appended = _refuse(result, len(outcome.offsets), errors)
    if outcome.refused is None:
        return appended
    rest = iter(appended.splitlines(keepends=True))
    refused = {number: _refuse(error, 1, errors) for number, error in outcome.refused.items()}
    return b"".join([refused.get(number) or next(rest) for number in range(outcome.count)])


def _refuse(error: LogMQError, count: int, errors: list[Refusal]) -> bytes:
    """The answer to `count` lines that failed in the same way."""
    errors.append((error, count))
    return error_line(error) * count
