"""What it costs a commit to touch 1,000 partitions instead of one."""

from collections import Counter
from dataclasses import dataclass

from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run
from logmq.load.plan import Load
from logmq.load.text import TextProduce, payload
from logmq.load.wire import LoadExchange


@dataclass(frozen=True, slots=True)
class TextRounds:
    """One request is a round: a PRODUCE line for each of `topics`, sent together, answered when all are."""

    topics: tuple[str, ...]
    message_size: int

    @property
    def streams(self) -> bool:
        """False: one answer a request."""
        return False

    def connect(self, client: int, depth: int) -> LoadExchange:
        """Open one client; one round at a time."""
        assert depth == 1
        return _Rounds(self)


class _Rounds:
    def __init__(self, wire: TextRounds) -> None:
        self._lines = TextProduce("", wire.message_size).connect(0, 1)
        self.opening = self._lines.opening
        self.sent_range_ns: tuple[int, int] | None = None
        message = payload(wire.message_size)
        self._request = b"".join(b"PRODUCE %s %s\n" % (topic.encode(), message) for topic in wire.topics)
        self._count = len(wire.topics)
        self._seen = 0

    @property
    def message_count(self) -> int:
        """Messages stored."""
        return self._lines.message_count

    @property
    def errors(self) -> Counter[str]:
        """What was refused."""
        return self._lines.errors

    def opened(self, data: bytes) -> bool:
        """PONG."""
        return self._lines.opened(data)

    def requests(self, count: int, now_ns: int) -> bytes:
        """One round."""
        return self._request

    def receive(self, data: bytes) -> int:
        """Count whole rounds."""
        rounds, self._seen = divmod(self._seen + self._lines.receive(data), self._count)
        return rounds


def partitions(run: Run) -> Rows:
    count = run.count(1000, 2)
    loads = {
        "1,000 messages to one partition, ms": ("narrow",) * count,
        "1,000 messages to 1,000 partitions, ms": tuple(f"wide/{index}" for index in range(count)),
    }
    with run.temporary() as directory, LogMQServer(directory) as server, server.client() as client:
        client.create("wide", count)
        client.create("narrow", 1)
        for title, topics in loads.items():
            result = server.drive(Load(title, TextRounds(topics, 100), 1), run.seconds(4), run.seconds(1))
            yield title, {"LogMQ": result.latency.percentile(50) / 1e6}
