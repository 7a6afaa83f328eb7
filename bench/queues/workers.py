"""Workers that take one job, acknowledge it and take the next, in the protocol of each broker.

Each sends the acknowledgement and the next request in one write, and waits for both answers. One process drives all of
them, and does as little as possible for each job.
"""

import re
import select
import socket
import time
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from typing import Protocol

from bench.peers import amqp
from bench.peers.jetstream import CONNECT
from bench.peers.logmq import LogMQ
from bench.peers.nats import Nats, NatsServer
from bench.peers.peer import TOPIC
from bench.peers.process import ServerProcess
from bench.peers.rabbitmq import RabbitMQ
from bench.peers.redis import Redis
from bench.peers.resp import command

PAYLOAD = b"x" * 99 + b"!"
_TOPIC = TOPIC.encode()
_FILL_STEP = 1000


def connect(server: ServerProcess) -> socket.socket:
    connection = socket.create_connection((server.address.host, server.address.port), 60)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def receive_until(connection: socket.socket, sign: bytes, count: int = 1) -> bytes:
    """Read until `sign` has arrived so many times."""
    received = b""
    while received.count(sign) < count:
        received += (data := connection.recv(1 << 20))
        assert data, f"the broker closed the connection after {received[-200:]!r}"
    return received


class Contender(Protocol):
    """A broker, and how to work on its queue."""

    name: str
    job_count: int
    """Enough for a few seconds."""

    def version(self) -> str: ...

    def start(self, directory: Path) -> AbstractContextManager[ServerProcess]: ...

    def fill(self, server: ServerProcess) -> None:
        """Create the queue, and store the jobs."""

    def open(self, connection: socket.socket, number: int) -> None:
        """Prepare a worker's connection, and ask for its first job."""

    def next_request(self, received: bytes, number: int, is_first: bool) -> bytes | None:
        """The acknowledgement and the next request; None if the answers to the previous ones are not complete."""


class LogMQJobs(LogMQ):
    job_count = 80_000

    def fill(self, server: ServerProcess) -> None:
        with connect(server) as connection:
            for _ in range(self.job_count // _FILL_STEP):
                connection.sendall(b"PRODUCE %s %s\n" % (_TOPIC, PAYLOAD) * _FILL_STEP)
                receive_until(connection, b"OK ", _FILL_STEP)

    def open(self, connection: socket.socket, number: int) -> None:
        connection.sendall(b"TAKE workers %s wait=5s\n" % _TOPIC)

    def next_request(self, received: bytes, number: int, is_first: bool) -> bytes | None:
        if not received.endswith(b"!\n"):
            return None
        assert received.startswith(b"JOB " if is_first else b"OK\nJOB "), received
        return b"DONE workers %s %s\nTAKE workers %s wait=5s\n" % (_TOPIC, received.split(b" ", 2)[1], _TOPIC)


class RedisJobs(Redis):
    job_count = 80_000

    def __init__(self) -> None:
        self._reads: dict[int, bytes] = {}

    def fill(self, server: ServerProcess) -> None:
        with connect(server) as connection:
            connection.sendall(command(b"XGROUP", b"CREATE", _TOPIC, b"workers", b"0", b"MKSTREAM"))
            receive_until(connection, b"+OK")
            for _ in range(self.job_count // _FILL_STEP):
                connection.sendall(command(b"XADD", _TOPIC, b"*", b"v", PAYLOAD) * _FILL_STEP)
                receive_until(connection, b"\r\n", 2 * _FILL_STEP)

    def open(self, connection: socket.socket, number: int) -> None:
        words = (b"XREADGROUP", b"GROUP", b"workers", b"w%d" % number, b"COUNT", b"1", b"BLOCK", b"5000", b"STREAMS")
        self._reads[number] = command(*words, _TOPIC, b">")
        connection.sendall(self._reads[number])

    def next_request(self, received: bytes, number: int, is_first: bool) -> bytes | None:
        if not received.endswith(b"!\r\n"):
            return None
        assert is_first or received.startswith(b":1\r\n"), received
        id = received.rsplit(b"\r\n", 7)[1]
        acknowledgement = b"*4\r\n$4\r\nXACK\r\n$%d\r\n%s\r\n$7\r\nworkers\r\n$%d\r\n%s\r\n"
        return acknowledgement % (len(_TOPIC), _TOPIC, len(id), id) + self._reads[number]


class NatsJobs(Nats):
    job_count = 30_000
    _NEXT = b"PUB $JS.API.CONSUMER.MSG.NEXT." + _TOPIC + b".workers _INBOX.w%d 1\r\n1\r\n"
    _REPLY = re.compile(rb"\$JS\.ACK\.\S+")

    def fill(self, server: NatsServer) -> None:
        config = {"durable_name": "workers", "ack_policy": "explicit", "deliver_policy": "all"}
        server.ask(f"$JS.API.CONSUMER.DURABLE.CREATE.{TOPIC}.workers", {"stream_name": TOPIC, "config": config})
        with connect(server) as connection:
            connection.sendall(CONNECT + b"SUB _INBOX.fill 1\r\n")
            for _ in range(self.job_count // _FILL_STEP):
                connection.sendall(b"PUB %s _INBOX.fill %d\r\n%s\r\n" % (_TOPIC, len(PAYLOAD), PAYLOAD) * _FILL_STEP)
                receive_until(connection, b'"seq"', _FILL_STEP)

    def open(self, connection: socket.socket, number: int) -> None:
        connection.sendall(CONNECT + b"SUB _INBOX.w%d 1\r\nPING\r\n" % number)
        receive_until(connection, b"PONG")
        connection.sendall(self._NEXT % number)

    def next_request(self, received: bytes, number: int, is_first: bool) -> bytes | None:
        if b"!\r\n" not in received or received.count(b"MSG ") < (1 if is_first else 2):
            return None
        reply = self._REPLY.search(received)[0]
        return b"PUB %s _INBOX.w%d 4\r\n+ACK\r\n" % (reply, number) + self._NEXT % number


class RabbitJobs(RabbitMQ):
    """With a prefetch of one. Acknowledgements are not confirmed, but the next job comes only after one."""

    job_count = 20_000

    def fill(self, server: ServerProcess) -> None:
        with connect(server) as connection:
            amqp.open_channel(connection)
            amqp.declare_quorum_queue(connection, _TOPIC)
            connection.sendall(amqp.publish(_TOPIC, PAYLOAD) * self.job_count)
            while amqp.declare_quorum_queue(connection, _TOPIC) < self.job_count:
                time.sleep(0.2)

    def open(self, connection: socket.socket, number: int) -> None:
        amqp.open_channel(connection)
        amqp.consume_singly(connection, _TOPIC)

    def next_request(self, received: bytes, number: int, is_first: bool) -> bytes | None:
        return amqp.acknowledge(received) if received.endswith(b"!" + amqp.FRAME_END) else None


def jobs_per_second(contender: Contender, server: ServerProcess, worker_count: int) -> float:
    """The rate at which the workers finish the jobs between the first tenth and the last tenth of the queue."""
    with ExitStack() as stack, select.epoll() as poller:
        workers: dict[int, tuple[socket.socket, int]] = {}
        for number in range(worker_count):
            connection = stack.enter_context(connect(server))
            contender.open(connection, number)
            connection.setblocking(False)
            poller.register(connection, select.EPOLLIN)
            workers[connection.fileno()] = connection, number
        pending, started = dict.fromkeys(workers, b""), set()
        count, began = 0, None
        while count < 0.9 * contender.job_count:
            events = poller.poll(20)
            assert events, f"{contender.name} has stopped after {count} jobs: {set(pending.values())}"
            for descriptor, _ in events:
                connection, number = workers[descriptor]
                received = pending[descriptor] + connection.recv(4096)
                request = contender.next_request(received, number, descriptor not in started)
                pending[descriptor] = received if request is None else b""
                if request is not None:
                    connection.send(request)
                    started.add(descriptor)
                    count += 1
            if began is None and count >= 0.1 * contender.job_count:
                began = count, time.perf_counter()
        return (count - began[0]) / (time.perf_counter() - began[1])
