"""What logins and rules of access cost the produce path: python -m bench.kafka.access (from the checkout).

Two brokers, one that asks nobody and one with a login and a thousand rules, are filled by turns, some seconds each, and
the processor time that each takes for a gigabyte is compared round by round: on a busy machine rates say little.
"""

from __future__ import annotations

import argparse
import statistics
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from bench.kafka import client, usage
from bench.kafka.measures.produce import LINGER_MS, fill
from bench.peers.process import ServerProcess, free_port
from logmq.client.address import Address, parse_address
from logmq.client.blocking import Client
from logmq.wire.acl import parse_rule

PASSWORD = "correct horse battery"
LOGIN = {
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "SCRAM-SHA-256",
    "sasl.username": "alice",
    "sasl.password": PASSWORD,
}
TOPIC = "bench"
FORGETFUL = ("--retention-bytes=256MiB", "--segment-size-bytes=64MiB", "--retention-check-interval-ms=1000")
"""What is measured leaves nothing on the disk."""
BATCHES: Mapping[str, dict[str, Any]] = {
    "as they come": {},
    "of one message": {"batch.num.messages": 1, "queue.buffering.max.messages": 2000},
}


@contextmanager
def broker(directory: Path, *flags: str) -> Iterator[ServerProcess]:
    """A broker whose disk does not matter: `sync=never`."""
    port = free_port()
    words = ["serve", "--port", str(port), "--data-dir", str(directory), "--sync=never", *FORGETFUL, *flags]
    with ServerProcess(
        [sys.executable, "-m", "logmq", *words], Address("127.0.0.1", port), directory.with_suffix(".out")
    ) as server:
        yield server


@contextmanager
def secured(directory: Path, rule_count: int) -> Iterator[ServerProcess]:
    """A broker with the users root and alice, who may write to the topic by one of many rules."""
    for user in (["root", "--superuser"], ["alice"]):
        command = [sys.executable, "-m", "logmq", "user", "add", *user, "--data-dir", str(directory)]
        subprocess.run([*command, "--password-file", "-"], input=PASSWORD, text=True, check=True, capture_output=True)
    with broker(directory, "--authentication=required") as server:
        root = parse_address(f"logmq://root:{PASSWORD.replace(' ', '%20')}@127.0.0.1:{server.address.port}")
        with Client(root) as administrator:
            administrator.create(TOPIC, settings={"format": "batch"})
            administrator.add_acl(parse_rule(f"allow alice write topic:{TOPIC}"))
            for number in range(rule_count // 2):
                administrator.add_acl(parse_rule(f"allow alice read topic:t{number}-*"))
                administrator.add_acl(parse_rule(f"deny user{number} all topic:*"))
        yield server


def cost(server: ServerProcess, size: int, duration_s: float, settings: Mapping[str, Any]) -> float:
    """Processor seconds that the broker takes for a gigabyte of messages."""
    producer = client.producer(server.address, LINGER_MS, **settings)
    fill(producer, TOPIC, size, duration_s / 4)
    before_s = usage.cpu_s(server.pid)
    count = fill(producer, TOPIC, size, duration_s)
    return (usage.cpu_s(server.pid) - before_s) / (count * size / 1e9)


def pair(
    first: ServerProcess, second: ServerProcess, size: int, duration_s: float, batches: Mapping[str, Any], number: int
) -> tuple[float, float]:
    """What a gigabyte costs without and with logins, one right after the other, in turns the one or the other first."""
    settings = {first: batches, second: {**batches, **LOGIN}}
    order = [first, second] if number % 2 else [second, first]
    costs = {server: cost(server, size, duration_s, settings[server]) for server in order}
    return costs[first], costs[second]


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--duration", type=float, default=2.0, metavar="SECONDS")
    parser.add_argument("--rules", type=int, default=1000)
    options = parser.parse_args()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(TemporaryDirectory(dir=".")))
        open_broker = stack.enter_context(broker(directory / "open"))
        client.create(open_broker.address, TOPIC)
        asking = stack.enter_context(secured(directory / "asking", options.rules))
        print("| Messages | Batches | Open, CPU s/GB | Login and rules, CPU s/GB | Difference |\n|---|---|---|---|---|")
        for size in (1024, 100):
            for name, batches in BATCHES.items():
                pairs = [
                    pair(open_broker, asking, size, options.duration, batches, number)
                    for number in range(options.rounds)
                ]
                without, with_rules = (statistics.median(side) for side in zip(*pairs, strict=True))
                ratio = statistics.median(after / before for before, after in pairs) - 1
                print(f"| {size} bytes | {name} | {without:.2f} | {with_rules:.2f} | {ratio:+.1%} |", flush=True)


if __name__ == "__main__":
    main()
