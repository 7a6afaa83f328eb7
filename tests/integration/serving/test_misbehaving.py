"""Clients that misbehave in each protocol while good ones of all three are served: nobody notices, nothing is kept.

What only concerns one protocol stands with it: `test_limits.py` (text), `http/test_malformed.py`,
`kafka/test_half_sent_requests.py`. How long the good clients wait is tested in virtual time, in
`tests/simulation/product/test_bystanders.py`.
"""

import socket
import struct
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from random import Random
from time import sleep

import pytest
from tests.integration.broker import KIB, MIB, BrokerProcess
from tests.integration.http.raw_client import HOST, RawClient
from tests.integration.line_client import LineClient
from tests.support.raw_requests import METADATA, OPENINGS, SLOWLY
from tests.support.waiting import attempts, until

SEED = 99
_ANSWER_CPU_S_MAX = 5.0
"""How long the broker may work for others while a good client waits. The machine's other work does not count."""
FLAGS = ["--slow-reader-timeout-ms=1s", "--sync=never"]


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """A broker with a large topic, which has seen a client of each protocol."""
    with BrokerProcess(tmp_path_factory.mktemp("broker") / "data", *FLAGS) as broker:
        with broker.client() as client:
            client.exchange([b"PRODUCE large %b\n" % (b"x" * 10_000)] * 400, 400)
        for opening in OPENINGS.values():
            with RawClient(broker.port) as client:
                assert client.send(opening).socket.recv(1)
        yield broker
        assert [line for line in broker.output.records() if line["level"] not in {"info", "warning", "debug"}] == []


class Bystanders:
    """A good client of each protocol, connected before the others come."""

    def __init__(self, broker: BrokerProcess, stack: ExitStack) -> None:
        self._broker = broker
        self._text = stack.enter_context(broker.client())
        self._http = stack.enter_context(RawClient(broker.port))
        self._kafka = stack.enter_context(broker.client())

    def ask(self) -> None:
        """Each asks, and is answered before the broker has worked long for others. Raises: AssertionError."""
        before_s = self._broker.cpu_s()
        self._text.produce(b"good", b"message")
        assert self._http.get("/topics/good").status == 200
        self._kafka.send(METADATA)
        (size,) = struct.unpack(">i", self._kafka.exactly(4))
        assert struct.unpack(">i", self._kafka.exactly(size)[:4]) == (7,)
        assert self._broker.cpu_s() - before_s < _ANSWER_CPU_S_MAX


@pytest.fixture
def bystanders(broker: BrokerProcess) -> Iterator[Bystanders]:
    """Good clients, who are served before and after as well."""
    with ExitStack() as stack:
        bystanders = Bystanders(broker, stack)
        bystanders.ask()
        yield bystanders
        bystanders.ask()


def reset(client: socket.socket) -> None:
    """Break a connection off: RST instead of FIN."""
    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.close()


def await_descriptors(broker: BrokerProcess, count: int) -> None:
    """Wait until no more than so many are open. Raises: AssertionError."""
    until(lambda: broker.descriptor_count() <= count, 20)


@pytest.mark.parametrize("opening", OPENINGS.values(), ids=OPENINGS)
@pytest.mark.slow
def test_clients_that_never_read(broker: BrokerProcess, bystanders: Bystanders, opening: bytes) -> None:
    """Twenty clients send requests without end and read nothing: they are dropped, what waits for them is bounded."""
    before, mark = broker.descriptor_count(), broker.memory_mark()
    with ExitStack() as stack:
        crowd = {stack.enter_context(LineClient(broker.port, receive_buffer_size=8 * KIB)) for _ in range(20)}
        for _ in attempts(30, failure=lambda: f"{len(crowd)} are still there"):
            for client in list(crowd):
                try:
                    client.send_some(opening * 50)
                except ConnectionResetError, BrokenPipeError:
                    crowd.remove(client)
            bystanders.ask()
            if not crowd:
                break
    print(f"{mark.growth_bytes() / MIB:.0f} MiB more")
    assert mark.growth_bytes() < 96 * MIB
    await_descriptors(broker, before)


@pytest.mark.parametrize("opening", OPENINGS.values(), ids=OPENINGS)
def test_clients_that_break_off(broker: BrokerProcess, bystanders: Bystanders, opening: bytes) -> None:
    """Two hundred clients break off, after any part of a request, or before they have read the answer."""
    rng, before = Random(SEED), broker.descriptor_count()
    for number in range(200):
        client = socket.create_connection(("127.0.0.1", broker.port))
        client.sendall(opening[: rng.randint(0, len(opening))])
        if rng.random() < 0.3:
            client.sendall(opening * 3)
        if rng.random() < 0.2:
            sleep(0.002)
        reset(client)
        if number % 20 == 0:
            bystanders.ask()
    await_descriptors(broker, before)


def test_a_storm_of_connections(broker: BrokerProcess, bystanders: Bystanders) -> None:
    """A thousand connections as fast as they can be made, by four threads, some with a request, some without."""
    before, mark = broker.descriptor_count(), broker.memory_mark()
    openings = [b"", b"PING\n", METADATA, b"GET /healthz HTTP/1.1\r\n" + HOST + b"\r\n", b"\x16\x03\x01"]

    def storm(seed: int) -> None:
        rng = Random(seed)
        for _ in range(250):
            client = socket.create_connection(("127.0.0.1", broker.port))
            with suppress(ConnectionResetError, BrokenPipeError):
                client.sendall(rng.choice(openings))
            reset(client) if rng.random() < 0.5 else client.close()

    with ThreadPoolExecutor(4) as pool:
        storms = [pool.submit(storm, SEED + number) for number in range(4)]
        while not all(each.done() for each in storms):
            bystanders.ask()
        for each in storms:
            each.result()
    await_descriptors(broker, before)
    assert mark.growth_bytes() < 32 * MIB


@pytest.mark.parametrize(("request_", "answer"), SLOWLY.values(), ids=SLOWLY)
def test_clients_that_send_byte_by_byte(
    broker: BrokerProcess, bystanders: Bystanders, request_: bytes, answer: bytes
) -> None:
    """A hundred clients send a request a byte at a time; each is answered as if it had come whole."""
    with ExitStack() as stack:
        crowd = [stack.enter_context(broker.client()) for _ in range(100)]
        for position in range(len(request_)):
            for client in crowd:
                client.send(request_[position : position + 1])
            if position % 8 == 0:
                bystanders.ask()
        assert all(client.exactly(len(answer)) == answer for client in crowd)


def test_a_reader_of_one_byte_at_a_time_gets_all(broker: BrokerProcess, bystanders: Bystanders) -> None:
    """A client that reads a little now and then is not dropped, and gets what it asked for, whole."""
    with LineClient(broker.port, receive_buffer_size=4 * KIB) as client:
        client.send(b"CONSUME large 0 20\n")
        for number in range(20):
            offset, payload = client.message()
            assert (offset, payload) == (number * 10_004, b"x" * 10_000)
            bystanders.ask()
            sleep(0.02)
        assert client.line().startswith(b"END ")
