"""A connection is reset at each of its steps. Every kind of link must raise an error that its caller retries."""

import asyncio
import gc
import select
import socket
import struct
import threading
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import count

import pytest
import uvloop
from tests.support.certificates import Authority
from tests.support.connect_proxy import ConnectProxy
from tests.support.waiting import eventually
from tests.unit.peers.test_connections import ECHO, Words, caller, listening

import logmq
import logmq.client
from logmq.api.kafka import link as kafka
from logmq.api.kafka.requests import INIT_PRODUCER_ID
from logmq.api.kafka.watchdog import BrokerWatchdog
from logmq.client.address import parse_address
from logmq.client.http_link import HttpLink
from logmq.client.probe import probe
from logmq.errors import PeerUnreachable, Unavailable
from logmq.storage.engine import Node

pytestmark = pytest.mark.slow

PASSWORD = "correct-horse"
LOST = (logmq.CannotConnect, logmq.ConnectionLost)
WAYS = ["logmq", "logmqs", "ws", "wss", "proxy"]

on_both_loops = pytest.mark.parametrize(
    "loop_kind", [asyncio.SelectorEventLoop, uvloop.Loop], ids=["asyncio", "uvloop"]
)


class Resetter:
    """A relay that resets one connection. Step 0 is its opening. Each chunk has a step before it, and one after it."""

    def __init__(self):
        self.target_port = None
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self.plan(None)
        threading.Thread(target=self._accept, daemon=True).start()

    def plan(self, step, connection=0):
        self.planned = connection, step
        self._numbers = count()
        self.has_reset = False

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self):
        with suppress(OSError):
            while True:
                near, _ = self._listener.accept()
                connection, step = self.planned
                step = step if next(self._numbers) == connection else None
                threading.Thread(target=self._relay, args=(near, step), daemon=True).start()

    def _relay(self, near, last_step):
        with near, suppress(OSError), socket.create_connection(("127.0.0.1", self.target_port)) as far:
            other = {near: far, far: near}
            for step in count():
                if step == last_step:
                    self.has_reset = True
                    near.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                    return
                if step % 2 == 0:
                    source = select.select(list(other), [], [])[0][0]
                elif data := source.recv(65536):
                    other[source].sendall(data)
                else:
                    return


@contextmanager
def relayed_broker(way, directory, monkeypatch):
    """Yields a relay, and the address that leads through it."""
    settings = {"authentication": "required", "initial_root_password": PASSWORD, "websocket_tunnel": True}
    options = ""
    if way in {"logmqs", "wss", "proxy"}:
        authority = Authority(directory)
        pair = authority.sign("broker")
        settings |= {"tls": "require", "tls_cert": pair.certificate, "tls_key": pair.key}
        options = f"?ca={authority.file}"

    with ExitStack() as stack:
        relay = Resetter()
        stack.callback(relay.close)
        relay.target_port = stack.enter_context(logmq.Broker(advertise=f"127.0.0.1:{relay.port}", **settings)).port
        if way == "proxy":
            relay.target_port = stack.enter_context(ConnectProxy(relay.target_port)).server_port
            monkeypatch.setenv("https_proxy", f"http://ada:p%40ss@127.0.0.1:{relay.port}")
            monkeypatch.setenv("no_proxy", "")
            way, options = "wss", f"{options}&proxy=env"
        yield relay, f"{way}://root:{PASSWORD}@127.0.0.1:{relay.port}{options}"


def loop_of(kind, relay):
    class Loop(kind):
        """For step 0, the reset arrives after `connect` has succeeded, and before the loop has asked for the peer."""

        async def create_connection(self, new_protocol, host=None, port=None, **options):
            if host is None or relay.planned != (0, 0) or relay.has_reset:
                return await super().create_connection(new_protocol, host, port, **options)
            connected = socket.create_connection((host, port))
            select.select([connected], [], [])
            if options.get("ssl"):
                options["server_hostname"] = host
            return await super().create_connection(new_protocol, sock=connected, **options)

    return Loop()


async def find_nothing(_waits):
    return {}


async def use_http(address):
    async with HttpLink(address, 10, BrokerWatchdog(find_nothing)) as link:
        for _ in range(2):
            await link.ask("GET", "/topics")


async def use_kafka(address):
    link = await kafka.open_link(address, "test", 10, BrokerWatchdog(find_nothing))
    try:
        for _ in range(2):
            await link.ask(INIT_PRODUCER_ID, {"timeout_ms": 0}, 10)
    finally:
        link.close()


async def use_text(address):
    async with logmq.client.connect(address) as connection:
        for _ in range(2):
            await connection.produce("t", b"x")


async def use_probe(address):
    with suppress(OSError):
        await probe(address)


def reset_each_step(loop_kind, relay, use, expected_errors):
    unhandled = []
    with asyncio.Runner(loop_factory=lambda: loop_of(loop_kind, relay)) as runner:
        runner.get_loop().set_exception_handler(lambda _, context: unhandled.append(context))
        for step in count():
            relay.plan(step)
            try:
                runner.run(use())
            except expected_errors:
                assert relay.has_reset
            if not relay.has_reset:
                break
    assert step > 3
    assert unhandled == []


@pytest.mark.parametrize("way", WAYS)
@on_both_loops
def test_links_on_an_event_loop(loop_kind, way, tmp_path, monkeypatch):
    with relayed_broker(way, tmp_path, monkeypatch) as (relay, url):
        for use in (use_http, use_kafka, use_text, use_probe):
            reset_each_step(loop_kind, relay, lambda use=use: use(parse_address(url)), LOST)


@on_both_loops
def test_links_between_brokers(loop_kind):
    async def use_peer():
        async with listening() as answerer:
            relay.target_port = answerer.node.port
            peers = caller()
            try:
                for _ in range(2):
                    await peers.ask(Node(2, "127.0.0.1", relay.port), ECHO, Words("x"))
            finally:
                await peers.close()
                await eventually(lambda: not len(answerer.service))

    with closing(Resetter()) as relay:
        reset_each_step(loop_kind, relay, use_peer, (PeerUnreachable, Unavailable))


@pytest.mark.filterwarnings("ignore:unclosed <ssl.SSLSocket:ResourceWarning")
@pytest.mark.parametrize("way", ["logmq", "ws", "proxy"])
def test_a_blocking_client_stores_each_message_once(way, tmp_path, monkeypatch):
    """It has links on its event loop, and direct ones on the caller's thread."""
    with relayed_broker(way, tmp_path, monkeypatch) as (relay, url):
        for connection in count():
            for step in count():
                relay.plan(step, connection)
                with logmq.Client(url) as mq:
                    topic = mq.topic(f"t-{connection}-{step}", int)
                    offsets = [topic.send(number, key="k").offset for number in range(3)]
                    assert (offsets, [one.value for one in topic.read(key="k")]) == ([0, 1, 2], [0, 1, 2])
                if not relay.has_reset:
                    break
            if step == 0:
                break
        assert connection >= 3
    gc.collect()  # if a socket was reset, some versions of `wrap_socket` leave it to the garbage collector
