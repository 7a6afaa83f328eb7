"""How long a client waits while another sends the largest requests that it may: python -m bench.waits.

Each Kafka API, HTTP route and text command is called once, on a broker of its own with thousands of topics, partitions,
offsets and access rules. Kafka requests are sent twice: by a user without any right, who names things that do not
exist, and by an administrator. The table has, for each request, the longest wait of the other client for a PING, and
the processor time of the event loop's longest turn: on a busy machine, only that says something about the broker.
"""

from __future__ import annotations

import argparse
import socket
import struct
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.kafka.requests import receive, request, string
from bench.peers.process import ServerProcess, free_port
from bench.waits import http_requests, text_commands
from bench.waits.kafka_requests import GIVEN, large_request
from bench.waits.table import HEAD, measure
from bench.waits.timed_broker import LongestTurn, timed_command
from bench.waits.watcher import Watcher
from logmq.client.address import Address
from logmq.protocols.kafka.api import API_VERSIONS, APIS, SASL_AUTHENTICATE, SASL_HANDSHAKE, Api

PASSWORD = "correct-horse"
GOAL_S = 0.05
TURN_FILE = "turn"
_TIMEOUT_S = 60.0
_CREATES_AND_DELETES = ("create_topics", "delete_records", "delete_groups", "delete_acls", "delete_topics")
"""The first and the last APIs that the administrator calls."""


def main() -> int:
    """Measure and print; 1 if a client had to wait for longer than the goal."""
    parser = argparse.ArgumentParser(prog="python -m bench.waits", description=__doc__)
    parser.add_argument("--items", type=int, default=100_000, help="things named in a request of the first kind")
    parser.add_argument("--topics", type=int, default=2_000, help="topics that there are")
    parser.add_argument("--only", nargs="*", default=(), metavar="WORD", help="requests with one of these in the name")
    options = parser.parse_args()
    with TemporaryDirectory(dir=".") as directory, _broker(Path(directory)) as server:
        login, turn = f"AUTH root {PASSWORD}\n".encode(), LongestTurn(Path(directory) / TURN_FILE)
        with Watcher(server.address, login) as watcher:
            slow = 0
            print(HEAD)
            for name, send in _requests(server.address, options.items, options.topics):
                if options.only and not any(word in name for word in options.only):
                    continue
                slow += measure(name, send, watcher, turn) >= GOAL_S
    return int(slow > 0)


def _broker(directory: Path) -> ServerProcess:
    """A broker with the users root, a superuser, and nobody. Its disk does not matter."""
    data = directory / "data"
    for user in (["root", "--superuser"], ["nobody"]):
        command = [sys.executable, "-m", "logmq", "user", "add", *user, "--data-dir", str(data), "--password-file", "-"]
        subprocess.run(command, input=PASSWORD, text=True, check=True, capture_output=True)
    address = Address("127.0.0.1", free_port())
    words = ["serve", "--port", str(address.port), "--data-dir", str(data), "--sync=never", "--authentication=required"]
    return ServerProcess(timed_command(directory / TURN_FILE, words), address, directory / "out")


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


if __name__ == "__main__":
    sys.exit(main())
