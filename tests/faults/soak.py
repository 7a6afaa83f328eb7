"""Long use of a broker: clients of all protocols come and go, with retention, and topics are created and dropped.

Each kind of client is a loop in its own thread: one visit after another, each with new connections. The broker's use of
memory, descriptors and disk is sampled and must not grow.
"""

import logging
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from random import Random
from threading import Event, Lock, Thread
from time import monotonic

import confluent_kafka
from tests.faults.resources import Sample, sample
from tests.integration.broker import KIB, MIB, BrokerProcess
from tests.integration.http.raw_client import HOST, RawClient
from tests.support.exposition import Exposition
from tests.support.group_members import leave
from tests.support.waiting import until

FLAGS = [
    "--segment-size-bytes=256KiB",
    "--retention-bytes=1MiB",
    "--retention-check-interval-ms=500ms",
    "--checkpoint-interval-ms=2s",
    "--journal-file-size-bytes=8MiB",
    "--producer-id-expiration-ms=1m",
]
_CHECKPOINTS_MIN = 8
"""Enough for a broker that added a journal file at each one to get too many, even if every other one is for erasure."""
_SILENT = logging.getLogger("silenced clients of the soak")
_SILENT.addHandler(logging.NullHandler())
_SILENT.propagate = False


class JournalBudget:
    """Makes producers wait for checkpoints, so that the size of the journal does not depend on how quick those are.

    A checkpoint begins within each `_SIZE` bytes, so less than a file is written from one to the next.
    """

    _SIZE = 3 * MIB
    _OVERHEAD = 1 * KIB
    """For the heads of a request's commits, and for those of the clients that send no messages."""

    def __init__(self, broker: BrokerProcess, stopping: Event) -> None:
        self._broker = broker
        self._stopping = stopping
        self._lock = Lock()
        self._spent = 0
        self._checkpoints = checkpoint_count(broker)

    def spend(self, size: int) -> None:
        """Wait until so many bytes may be sent."""
        with self._lock:
            if self._spent + size > self._SIZE:
                wanted = self._checkpoints + 2  # the first may have been in progress already
                until(lambda: self._stopping.is_set() or checkpoint_count(self._broker) >= wanted, pause_s=0.1)
                self._checkpoints = checkpoint_count(self._broker)
                self._spent = 0
            self._spent += size + self._OVERHEAD


def checkpoint_count(broker: BrokerProcess) -> int:
    """How many checkpoints the broker has written."""
    with RawClient(broker.port) as client:
        return int(Exposition(client.get("/metrics").body.decode()).value("logmq_checkpoints_total"))


class Soak:
    """The clients of a broker, from the constructor to `stop`."""

    def __init__(self, broker: BrokerProcess, seed: int) -> None:
        self._broker = broker
        self._rng = Random(seed)
        self._stopping = Event()
        self._budget = JournalBudget(broker, self._stopping)
        self.visits: Counter[str] = Counter()
        self.errors: list[BaseException] = []
        kinds: list[Callable[[], None]] = [
            self._produce_text, self._follow_text, self._make_and_drop, self._produce_kafka, self._read_in_a_group,
            self._read_in_a_group, self._post, self._stream,
        ]  # fmt: skip
        broker.ask(b"CREATE text", b"CREATE kafka 3 format=batch", b"CREATE http 2 format=batch", b"PRODUCE text first")
        self._threads = [Thread(target=self._repeat, args=(kind,)) for kind in kinds]
        for thread in self._threads:
            thread.start()

    def _repeat(self, visit: Callable[[], None]) -> None:
        try:
            while not self._stopping.is_set():
                visit()
                self.visits[visit.__name__] += 1
        except BaseException as error:
            self.errors.append(error)
            self._stopping.set()

    def _pause(self, seconds: float) -> bool:
        """Wait a little; returns False when it is time to stop."""
        return not self._stopping.wait(seconds)

    def _a_while(self) -> float:
        return monotonic() + self._rng.uniform(0.2, 3.0)

    # -- the text protocol -------------------------------------------------------------------------------------------

    def _produce_text(self) -> None:
        """Send pipelined messages; sometimes reset the connection afterwards."""
        with self._broker.client() as client:
            end_s = self._a_while()
            while monotonic() < end_s and self._pause(0.02):
                commands = b"PRODUCE text %b\n" % (b"x" * self._rng.choice((10, 100, 2_000))) * 20
                self._budget.spend(len(commands))
                client.send(commands)
                assert all(line.startswith(b"OK ") for line in client.lines(20))
            if self._rng.random() < 0.3:
                client.reset()

    def _follow_text(self) -> None:
        with self._broker.client() as client:
            client.send(b"FOLLOW text latest\n")
            end_s = self._a_while()
            while monotonic() < end_s and self._pause(0.05):
                client.take()
            client.reset()

    def _make_and_drop(self) -> None:
        name = b"passing-%d" % self.visits["_make_and_drop"]
        made = self._broker.ask(b"CREATE %b 3" % name, b"PRODUCE %b hello" % name, b"DROP %b" % name)
        assert made == [b"OK", b"OK 0", b"OK"], made
        self._pause(0.3)

    # -- Kafka -------------------------------------------------------------------------------------------------------

    def _kafka(self, **more: object) -> dict[str, object]:
        return {"bootstrap.servers": f"127.0.0.1:{self._broker.port}", "logger": _SILENT, **more}

    def _produce_kafka(self) -> None:
        errors: list[object] = []
        producer = confluent_kafka.Producer(
            self._kafka(**{"enable.idempotence": self._rng.random() < 0.5, "compression.type": "lz4", "linger.ms": 5})
        )
        end_s = self._a_while()
        while monotonic() < end_s and self._pause(0.02):
            self._budget.spend(2 * KIB)  # once they are compressed
            for _ in range(20):
                producer.produce("kafka", b"x" * 500, on_delivery=lambda error, _: errors.append(error))
            producer.poll(0)
        assert producer.flush(30) == 0
        assert all(error is None for error in errors), errors

    def _read_in_a_group(self) -> None:
        name = f"group-{self._rng.randrange(3)}"
        settings = {"group.id": name, "auto.offset.reset": "latest", "session.timeout.ms": 6000}
        consumer = confluent_kafka.Consumer(self._kafka(**settings))
        consumer.subscribe(["kafka"])
        end_s = self._a_while() + 1.0
        while monotonic() < end_s and self._pause(0.02):
            consumer.consume(200, timeout=0)
        leave(consumer)

    # -- HTTP --------------------------------------------------------------------------------------------------------

    def _post(self) -> None:
        with RawClient(self._broker.port) as client:
            end_s = self._a_while()
            body = b'{"records": [%b]}' % b", ".join([b'{"value": "%b"}' % (b"x" * 300)] * 10)
            head = b"POST /topics/http/records HTTP/1.1\r\n" + HOST + b"Content-Type: application/json\r\n"
            while monotonic() < end_s and self._pause(0.05):
                self._budget.spend(len(body))
                assert client.ask(head + b"Content-Length: %d\r\n\r\n" % len(body) + body).status == 200
                assert client.get("/topics/http/records?offset=-10&count=10").status == 200
                assert client.get("/topics").status == 200

    def _stream(self) -> None:
        """Read Server-Sent Events, and disconnect in the middle."""
        with RawClient(self._broker.port) as client:
            client.send(b"GET /topics/http/stream?offset=latest HTTP/1.1\r\n" + HOST + b"\r\n")
            end_s = self._a_while()
            client.socket.settimeout(0.05)
            while monotonic() < end_s and not self._stopping.is_set():
                with suppress(TimeoutError):
                    client.socket.recv(1 << 16)

    # -- what it takes -----------------------------------------------------------------------------------------------

    def run(self, duration_s: float, interval_s: float) -> list[Sample]:
        """Let clients come and go for some time and some checkpoints; returns the samples.

        Raises: any error of a client.
        """
        samples = []
        end_s = monotonic() + duration_s
        try:
            while self._pause(interval_s):
                samples.append(sample(self._broker))
                if monotonic() >= end_s and checkpoint_count(self._broker) >= _CHECKPOINTS_MIN:
                    break
        finally:
            self.stop()
        if self.errors:
            raise self.errors[0]
        return samples

    def stop(self) -> None:
        """Stop all clients."""
        self._stopping.set()
        for thread in self._threads:
            thread.join()
