"""How long a client waits while the broker works on very large queues, or on very many.

Each case has a broker of its own, and its steps build on each other.
"""

import json
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run
from bench.waits.timed_broker import LongestTurn, timed_program
from bench.waits.watcher import Watcher

_TIMEOUT_S = 600.0
_QUEUE = "/groups/g/queues/jobs"
_HOUR_MS = 3_600_000
_GROUP_COUNT = 100
_CLIENT_COUNT = 8


class Broker:
    """A broker with the topic `jobs`, a client that waits, and the calls that the cases make."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._running = ExitStack()
        self.rows: list[tuple[str, dict[str, float]]] = []
        self._start()
        self.call("POST", "/topics", {"name": "jobs", "format": "batch"})

    def _start(self) -> None:
        file = self._directory / "turn"
        server = self._running.enter_context(LogMQServer(self._directory, ["--sync=never"], timed_program(file)))
        self._address = server.address
        self._watcher = self._running.enter_context(Watcher(self._address, b"PING\n"))
        self._turn = LongestTurn(file)

    def close(self) -> None:
        """Stop the broker and the waiting client."""
        self._running.close()

    def restart(self) -> None:
        """Nothing is measured until the new broker has answered the waiting client."""
        self.close()
        self._start()

    def step(self, name: str, send: Callable[[], object]) -> None:
        """Measure a step, and keep its row."""
        self.rows.append((name, self._watcher.measure(send, self._turn)))

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """The JSON of the answer, if it is JSON. Raises: OSError."""
        connection = HTTPConnection(self._address.host, self._address.port, timeout=_TIMEOUT_S)
        connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
        answer = connection.getresponse()
        text = answer.read()
        connection.close()
        if answer.status >= 400:
            raise OSError(f"{answer.status}: {text[:200]!r}")
        return json.loads(text) if text.startswith(b"{") else None

    def configure(self, settings: dict[str, str]) -> None:
        """Change settings of the group."""
        self.call("PATCH", "/groups/g/settings", {"settings": settings})

    def take(self, count: int = 1, lock_ms: int = _HOUR_MS) -> list[str]:
        """The receipts of some jobs."""
        answer = self.call("POST", f"{_QUEUE}/take?count={count}&lock_ms={lock_ms}&bytes_max={8 << 20}")
        return [job["receipt"] for job in answer["jobs"]]

    def tell(self, verb: str, **body: Any) -> None:
        """Acknowledge, retry or cancel jobs."""
        self.call("POST", f"{_QUEUE}/{verb}", body)

    def wait_until_none(self, state: str) -> None:
        """Wait until no job is in this state."""
        while self.call("GET", _QUEUE)[state]:
            time.sleep(0.2)

    def send(self, messages: Iterator[dict[str, Any]], settings: dict[str, Any] | None = None) -> None:
        """Produce messages, which are the arguments of `produce`."""
        address = f"{self._address.host}:{self._address.port}"
        producer = Producer({"bootstrap.servers": address, "queue.buffering.max.messages": 0, **(settings or {})})
        for message in messages:
            producer.produce("jobs", **message)
        if producer.flush(_TIMEOUT_S):
            raise OSError("not all messages were stored")


def ordered(broker: Broker, count: int) -> None:
    """A backlog of jobs with 100 keys, all of which are busy."""
    broker.configure({"queue.key.order": "true"})
    broker.send({"key": b"%d" % (number % 100), "value": b"job"} for number in range(count))
    held = broker.take(100)
    broker.step(f"read {count:,} ordered jobs", broker.take)  # it finds no free key, and so reads them all
    broker.tell("reject", receipt=held[0])
    broker.step(
        "retry one dead job, and take it",
        lambda: (broker.tell("jobs/retry", states=["failed"], out_of_order=True), broker.take()),
    )
    broker.step("list 1,000 of them", lambda: broker.call("GET", f"{_QUEUE}/jobs?state=ready&limit=1000"))
    broker.tell("done", receipt=held[1])
    broker.restart()
    broker.step("the first take after a restart", broker.take)
    broker.step("the next one, while every key is busy", broker.take)
    broker.step("turn the order off", lambda: (broker.configure({"queue.key.order": "false"}), broker.take()))
    broker.step("turn it on", lambda: (broker.configure({"queue.key.order": "true"}), broker.take()))
    broker.step(
        "cancel all", lambda: (broker.tell("jobs/cancel", states=["ready", "delayed", "waiting"]), broker.take())
    )


def one_key(broker: Broker, count: int) -> None:
    """Jobs of one key that become due together."""
    count //= 10
    broker.configure({"queue.key.order": "true"})
    broker.take()
    due_ms = round(1000 * time.time()) + 2_000 + count // 10
    broker.send({"key": b"k", "value": b"job", "headers": {"logmq-job-due": str(due_ms)}} for _ in range(count))
    broker.step(f"{count:,} jobs of one key become due", lambda: (broker.wait_until_none("delayed"), broker.take(2)))
    broker.step("cancel the ready ones", lambda: broker.tell("jobs/cancel", states=["ready"]))


def delayed(broker: Broker, count: int) -> None:
    """Delayed jobs, each with a key and a deduplication id of its own. Reading them writes several snapshots."""
    broker.configure({"queue.key.order": "true"})
    due = str(round(1000 * time.time()) + _HOUR_MS)
    names = map(str, range(count))
    broker.send(
        {"key": one, "value": b"job", "headers": {"logmq-job-due": due, "logmq-job-dedup-id": one}} for one in names
    )
    broker.step(f"read {count:,} delayed jobs with ids, with snapshots", broker.take)
    broker.step("run all of them now", lambda: broker.tell("jobs/retry", states=["delayed"]))
    broker.step("take and finish 1,000", lambda: broker.tell("done", receipts=broker.take(1_000)))
    broker.step("forget the ids", lambda: (broker.configure({"queue.deduplication.window.ms": "0"}), time.sleep(3)))


def dead(broker: Broker, count: int) -> None:
    """Jobs in one compressed batch, whose locks all expire at about the same time."""
    broker.configure({"share.delivery.count.limit": "1"})
    one_batch = {"compression.type": "zstd", "linger.ms": 60_000, "batch.num.messages": count}
    one_batch |= {"batch.size": 1 << 26, "message.max.bytes": 1 << 26}
    broker.send(({"value": b"", "timestamp": 1} for _ in range(min(count, 500_000))), one_batch)
    broker.step(f"take from a batch of {min(count, 500_000):,} jobs", lambda: broker.take(lock_ms=100))
    count //= 10
    broker.step(f"take {count:,} jobs", lambda: [broker.take(1_000, 5_000) for _ in range(count // 1_000)])
    broker.step(f"the locks of {count:,} jobs expire", lambda: (broker.wait_until_none("running"), time.sleep(5)))
    broker.step("retry all dead jobs", lambda: broker.tell("jobs/retry", states=["failed"]))
    broker.step("cancel them", lambda: broker.tell("jobs/cancel", states=["ready", "delayed", "waiting", "failed"]))


def many(broker: Broker, count: int) -> None:
    """Very many queues: 100 groups that all work on the same topics."""
    topics = [f"t{number}" for number in range(count // _GROUP_COUNT)]
    for topic in topics:
        broker.call("POST", "/topics", {"name": topic, "settings": {"retention.ms": "1d"}})
    paths = [f"/groups/g{number}/queues/{topic}" for number in range(_GROUP_COUNT) for topic in topics]
    with ThreadPoolExecutor(_CLIENT_COUNT) as clients:
        creating = [f"{path}/take" for path in paths]
        broker.step(f"create {len(paths):,} queues", lambda: list(clients.map(partial(broker.call, "POST"), creating)))
    job = {"records": [{"value": "job"}]}
    broker.step("send a job to each", lambda: [broker.call("POST", f"/topics/{one}/records", job) for one in topics])
    for path in ("/metrics", "/metrics", "/queues", "/groups"):
        broker.step(f"GET {path}", partial(broker.call, "GET", path))
    broker.restart()
    broker.step("the first seconds after a restart", lambda: (broker.call("GET", paths[0]), time.sleep(3)))


def large_queues(run: Run) -> Rows:
    counts = dict.fromkeys((ordered, one_key, delayed, dead), run.count(1_000_000, 10_000))
    counts[many] = run.count(9400, _GROUP_COUNT)
    for case, count in counts.items():
        with run.temporary() as directory, closing(Broker(directory)) as broker:
            case(broker, count)
        yield from broker.rows
