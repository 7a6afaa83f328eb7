"""Producers without consumers, against Redis Streams: single messages, bulk sends from Python, and pipelining."""

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from statistics import median

import redis

import logmq
from bench.peers.logmq import LogMQ
from bench.peers.peer import Peer
from bench.peers.redis import Redis
from bench.rounds import Rows, Run
from bench.scenarios.streams import DEPTH, SIZE
from bench.slow_disk import on_both_disks
from logmq.load.plan import Load

SINGLE = "`send`, one at a time"
BULK = "`send_many`, 1,000 at a time"
_TURN_COUNT = 3
_VALUE = b"x" * SIZE
_BULK = [_VALUE] * 1000
_WARM_UP_S = 0.2


def produce(run: Run) -> Rows:
    yield from on_both_disks(_produce, run)


def _produce(run: Run) -> Rows:
    for peer in run.installed(LogMQ(), Redis()):
        with run.temporary() as directory, peer.start(directory) as server:
            with senders(peer, str(server.address)) as (send, send_bulk):
                lone_per_s = _calls_per_s(send, run)
                bulks_per_s = _calls_per_s(send_bulk, run)

            result = server.drive(Load("pipelined", server.produce(SIZE), 1, DEPTH), run.seconds(1), run.seconds(0.3))
            assert server.stored_count(SIZE) == result.message_count_total, f"{peer.name} has lost messages"
            server.kill()
        yield SINGLE, {peer.name: lone_per_s}
        yield BULK, {peer.name: bulks_per_s * len(_BULK)}
        yield "produce, pipelined", {peer.name: result.rate}


def compare_sends(run: Run) -> Rows:
    """LogMQ and Redis run side by side, and take short turns, since the speed of a machine drifts."""
    with ExitStack() as stack:
        singles, bulks = {}, {}
        for peer in run.installed(LogMQ(), Redis()):
            server = stack.enter_context(peer.start(stack.enter_context(run.temporary())))
            stack.callback(server.kill)  # a clean stop would only take time
            singles[peer.name], bulks[peer.name] = stack.enter_context(senders(peer, str(server.address)))

        for row, calls, size in ((SINGLE, singles, 1), (BULK, bulks, len(_BULK))):
            turns = [
                {name: size * _calls_per_s(call, run) for name, call in calls.items()}
                for _ in range(run.count(_TURN_COUNT))
            ]
            yield row, {name: median(turn[name] for turn in turns) for name in calls}
            yield row, {"ratio": median(turn["LogMQ"] / turn["Redis"] for turn in turns)}


@contextmanager
def senders(peer: Peer, address: str) -> Iterator[tuple[Callable[[], object], Callable[[], object]]]:
    """Connect to a peer. Yields a function that sends one message, and one that sends a bulk."""
    if isinstance(peer, LogMQ):
        with logmq.Client(address) as log:
            yield partial(log.topic("lone").send, _VALUE), partial(log.topic("bulk").send_many, _BULK)
    else:
        with redis.Redis.from_url(f"redis://{address}") as client:
            yield partial(client.xadd, "lone", {b"v": _VALUE}), partial(_add_in_bulk, client)


def _add_in_bulk(client: redis.Redis) -> None:
    with client.pipeline(transaction=False) as pipeline:
        for value in _BULK:
            pipeline.xadd("bulk", {b"v": value})
        pipeline.execute()


def _calls_per_s(call: Callable[[], object], run: Run) -> float:
    warm_s = time.monotonic() + _WARM_UP_S
    while time.monotonic() < warm_s:
        call()

    began_s = time.monotonic()
    count = 0
    while (elapsed_s := time.monotonic() - began_s) < run.seconds(0.8):
        call()
        count += 1
    return count / elapsed_s
