"""How long a client waits while another sends the largest requests that it may.

Each Kafka API, HTTP route and text command is called once, on a broker of its own with thousands of topics, partitions,
offsets and access rules. Kafka requests are sent twice: by a user without any right, who names things that do not
exist, and by an administrator. The table has, for each request, the longest wait of the other client for a PING, and
the processor time of the event loop's longest turn: on a busy machine, only that says something about the broker.
"""

import socket
import struct
import sys
from collections.abc import Callable, Iterator
from functools import partial

from bench.kafka.requests import receive, request, string
from bench.peers.logmq import PASSWORD, LogMQServer, add_users
from bench.rounds import Rows, Run
from bench.waits import http_requests, text_commands
from bench.waits.kafka_requests import GIVEN, large_request
from bench.waits.timed_broker import LongestTurn, timed_program
from bench.waits.watcher import Watcher
from logmq.client.address import Address
from logmq.protocols.kafka.api import API_VERSIONS, APIS, SASL_AUTHENTICATE, SASL_HANDSHAKE, Api

_TIMEOUT_S = 60.0
_CREATES_AND_DELETES = ("create_topics", "delete_records", "delete_groups", "delete_acls", "delete_topics")
"""The first and the last APIs that the administrator calls."""


def large_requests(run: Run) -> Rows:
    with run.temporary() as directory:
        add_users(directory, "nobody")
        file = directory / "turn"
        with (
            LogMQServer(directory, ["--sync=never", "--authentication=required"], timed_program(file)) as server,
            Watcher(server.address, f"AUTH root {PASSWORD}\n".encode()) as watcher,
        ):
            turn = LongestTurn(file)
            for name, send in _requests(server.address, run.count(100_000), run.count(2000)):
                yield name, watcher.measure(partial(_attempt, name, send), turn)


def _attempt(name: str, send: Callable[[], None]) -> None:
    """A request that the broker refuses is measured too."""
    try:
        send()
    except (OSError, EOFError) as error:
        print(f"{name} failed: {error}", file=sys.stderr)


def _requests(address: Address, item_count: int, topic_count: int) -> Iterator[tuple[str, Callable[[], None]]]:
    """All requests, by name, in an order in which each finds what it needs."""
    apis = [api for api in APIS.values() if api.key not in {API_VERSIONS, SASL_HANDSHAKE, SASL_AUTHENTICATE}]
    for api in apis:
        yield f"{api.title} by nobody", partial(_ask_kafka, address, "nobody", api, item_count)
    last = [api for name in _CREATES_AND_DELETES for api in apis if api.name == name]
    yield "CreateTopics", partial(_ask_kafka, address, "root", last[0], topic_count)
    yield from http_requests.all_of(address, "root", PASSWORD)
    yield from text_commands.all_of(address, "root", PASSWORD)
    for api in [*(api for api in apis if api not in last), *last[1:]]:
        yield api.title, partial(_ask_kafka, address, "root", api, topic_count)


def _ask_kafka(address: Address, user: str, api: Api, count: int) -> None:
    """Log in and send one request. Raises: OSError, EOFError."""
    with socket.create_connection((address.host, address.port), _TIMEOUT_S) as connection:
        proof = f"\0{user}\0{PASSWORD}".encode()
        for asked in (
            request(SASL_HANDSHAKE, 1, string(b"PLAIN")),
            request(SASL_AUTHENTICATE, 0, struct.pack(">i", len(proof)) + proof),
            large_request(api, count, GIVEN.get(api.name, {})),
        ):
            connection.sendall(asked)
            (size,) = struct.unpack(">i", receive(connection, 4))
            receive(connection, size)
