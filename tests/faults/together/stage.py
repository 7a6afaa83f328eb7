"""What the workloads of the campaign share: their connections, their threads, and the history that they write."""

import threading
import time
import traceback
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from random import Random
from typing import Any, Self

import httpx2
from tests.faults.history import History, Message, Partition, message_of, payload_of
from tests.faults.kafka_load import connection
from tests.faults.together.deployment import PASSWORD, PATIENCE_S, RETRY_STATUSES, USER, Deployment, http_client
from tests.integration.line_client import LineClient

import logmq

Steps = Generator[bool]
"""What one client does, as an endless generator. After each step it yields whether the step has achieved something."""

_RETRY_CODES = {b"DISK_FULL", b"THROTTLED", b"TRY_AGAIN", b"NOT_LEADER", b"UNAVAILABLE"}


class Workload:
    """The clients of one feature. Its constructor creates its topics, and starts its clients with `Stage.run`."""

    def __init__(self, stage: Stage) -> None:
        self.stage = stage

    def catch_up(self) -> None:
        """After each fault: wait until its readers have got something that was written since."""

    def across_rollback(self) -> Iterator[None]:
        """Provoke what a restore could break. The four parts between its `yield`s run

        1. before the point that will be restored,
        2. in the seconds that will be lost,
        3. after the restore, while only the operator reaches the broker,
        4. when the clients reach it again.
        """
        yield

    def settle(self) -> None:
        """After the writers have stopped: wait until the other clients have finished their work."""

    def judge(self) -> list[str]:
        """After all clients have stopped: add what is stored to the stage's history, or return anomalies."""
        return []


@dataclass(frozen=True, slots=True)
class Rollback:
    """A restore has lost what the broker did between two moments, or the later part of that."""

    start_s: float
    end_s: float


@dataclass
class _Client:
    name: str
    is_writer: bool
    thread: threading.Thread | None = None
    progress: int = 0


class Stage:
    """Clients run until the end of a `with` block."""

    def __init__(self, deployment: Deployment, seed: int) -> None:
        self.deployment = deployment
        self.until = deployment.until
        self.history = History()
        self.workloads: list[Workload] = []
        self.findings: list[str] = []
        self.rollbacks: list[Rollback] = []
        self.recovery_count = 0
        """How often the broker may have lost data or memberships, after which it may fence producers and members."""
        self.lost_journal_count = 0
        """A commit that a kill has interrupted is atomic only if its journal is still there."""
        self.is_calm = threading.Event()
        """Set when the faults are over."""
        self.stack = ExitStack()
        self.addresses = [node.relay.address for node in deployment.nodes]
        login = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": USER, "sasl.password": PASSWORD}
        self.kafka = connection(",".join(self.addresses)) | {"security.protocol": "SASL_PLAINTEXT", **login}
        """The settings with which confluent-kafka connects."""
        self.http = self.stack.enter_context(http_client(USER))
        self.log = self.stack.enter_context(self._new_log())
        """Closed before the threads are joined, which ends the calls that wait."""
        self._seed = seed
        self._balancer = self.random("balancer")
        self._clients: list[_Client] = []
        self.is_over = threading.Event()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with self.stack:
            self.stop_clients()

    def random(self, name: str) -> Random:
        """A generator for one thread."""
        return Random(f"{self._seed} {name}")

    def note_failure(self, words: str) -> None:
        """The campaign goes on to find more, but no longer waits long for what may depend on the failed part."""
        self.findings.append(words)
        self.deployment.wait_max_s = PATIENCE_S / 8

    def may_be_lost(self, asked_s: float, answered_s: float) -> bool:
        """Whether a restore may have undone a request."""
        return any(asked_s < one.end_s and answered_s > one.start_s for one in self.rollbacks)

    # -- threads -----------------------------------------------------------------------------------------------------

    def run(self, name: str, steps: Steps, *, pause_s: float = 0.05, is_writer: bool = False) -> None:
        """Run a client on a thread, with a pause after each step. Writers stop before the others."""
        client = _Client(name, is_writer)
        end = self.is_calm if is_writer else self.is_over

        def run() -> None:
            try:
                with closing(steps):
                    for has_achieved in steps:
                        client.progress += has_achieved
                        if end.wait(pause_s):
                            break
            except Exception:
                if not self.is_over.is_set():
                    self.note_failure(f"the client {name!r} failed: {traceback.format_exc(limit=3, chain=False)}")

        client.thread = threading.Thread(target=run, name=name, daemon=True)
        client.thread.start()
        self._clients.append(client)

    def is_running(self, name: str) -> bool:
        """Whether a client has neither failed nor finished."""
        return any(client.name == name and client.thread.is_alive() for client in self._clients)

    def await_progress(self) -> list[str]:
        """Wait until every client has achieved something that it began after this call. Returns the slowest ones."""
        goals = [(client, client.progress + 2) for client in self._clients]
        slowest: list[str] = []

        def has_progressed() -> bool:
            stuck = [client.name for client, goal in goals if client.progress < goal and client.thread.is_alive()]
            slowest[:] = stuck or slowest
            return not stuck

        self.until(has_progressed, lambda: f"progress of {slowest}")
        for workload in self.workloads:
            workload.catch_up()
        return slowest

    def stop_writers(self) -> None:
        """Let them finish their steps."""
        self.is_calm.set()
        writers = [client for client in self._clients if client.is_writer]

        def running() -> list[str]:
            return [client.name for client in writers if client.thread.is_alive()]

        self.until(lambda: not running(), lambda: f"the end of {running()}")

    def stop_clients(self) -> None:
        """Stop all of them."""
        self.is_calm.set()
        self.is_over.set()
        with suppress(logmq.LogMQError):
            self.log.close()
        deadline_s = time.monotonic() + self.deployment.wait_max_s
        for client in self._clients:
            client.thread.join(deadline_s - time.monotonic())

    # -- connections -------------------------------------------------------------------------------------------------

    def _new_log(self) -> logmq.Client:
        return logmq.Client(self.addresses, user=USER, password=PASSWORD, timeout=PATIENCE_S / 2)

    def url(self, path: str) -> str:
        """On any broker, as behind a load balancer."""
        return f"http://{self._balancer.choice(self.addresses)}{path}"

    def request(self, method: str, path: str, body: object = None) -> httpx2.Response | None:
        """Make one HTTP request. Returns None if it got no response, or one that asks for a retry."""
        try:
            response = self.http.request(method, self.url(path), json=body)
        except httpx2.TransportError:
            return None
        assert response.status_code != 500, f"{method} {path}: {response.text}"
        return None if response.status_code in RETRY_STATUSES else response

    def over_text(self, session: Callable[[LineClient], Steps]) -> Steps:
        """Run `session` on a connection of the text protocol, and again on a new one whenever it fails."""
        while True:
            port = int(self._balancer.choice(self.addresses).rpartition(":")[2])
            with suppress(OSError, EOFError), LineClient(port) as client:
                assert ask(client, f"AUTH {USER} {PASSWORD}".encode()) == b"OK"
                yield from session(client)
            yield False

    # -- the operator's view of logs ---------------------------------------------------------------------------------

    def write(self, partition: Partition, count: int = 1) -> None:
        """Store new messages as the operator."""
        producer = f"operator-{len(self.history.sent)}"
        messages = [Message(producer, number) for number in range(count)]
        self.history.repeating.add(producer)
        self.history.sent.update(dict.fromkeys(messages, partition))
        records = [{"partition": partition.number, "value": payload_of(one).decode()} for one in messages]
        stored = self.deployment.call("POST", f"/topics/{partition.topic}/records", {"records": records})["offsets"]
        self.history.acknowledged.update({one: at["offset"] for one, at in zip(messages, stored, strict=True)})

    def end_of(self, partition: Partition) -> int:
        """The offset that its next message gets."""
        topic = self.deployment.call("GET", f"/topics/{partition.topic}")
        return topic["partitions"][partition.number]["log_end_offset"]

    def records(self, partition: Partition) -> Iterator[dict[str, Any]]:
        """All that a partition has, after its open transactions have ended."""
        path = f"/topics/{partition.topic}/records?partition={partition.number}&count=10000"
        offset, end = 0, self.end_of(partition)

        def next_page() -> dict[str, Any] | None:
            page = self.deployment.call("GET", f"{path}&offset={offset}")
            return page if page["next_offset"] > offset else None

        while offset < end:
            page = self.until(next_page, f"the end of the transactions in {partition}")
            yield from page["records"]
            offset = page["next_offset"]

    def note_log(self, partition: Partition) -> None:
        """Add the final contents of a partition to the history."""
        found = [(record["offset"], message_of(record["value"].encode())) for record in self.records(partition)]
        self.history.logs[partition] = found


def ask(client: LineClient, line: bytes) -> bytes:
    """The answer to a command. Raises: ConnectionError if it asks for a retry, which makes `over_text` start again."""
    answer = client.ask(line)
    if answer.startswith(b"ERR ") and answer.split()[1] in _RETRY_CODES:
        raise ConnectionError(answer)
    return answer
