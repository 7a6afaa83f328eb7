"""Producers without consumers, against Redis Streams: single messages, bulk sends from Python, and pipelining."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial

import redis

import logmq
from bench.peers.logmq import LogMQ
from bench.peers.redis import Redis
from bench.rounds import Rows, Run
from bench.scenarios.streams import DEPTH, SIZE
from bench.slow_disk import on_both_disks
from logmq.load.plan import Load

_VALUE = b"x" * SIZE
_BULK = [_VALUE] * 1000
_WARM_UP_S = 0.2


def produce(run: Run) -> Rows:
    yield from on_both_disks(_produce, run)


def _produce(run: Run) -> Rows:
    for peer in run.installed(LogMQ(), Redis()):
        with run.temporary() as directory, peer.start(directory) as server:
            if isinstance(peer, LogMQ):
                with logmq.Client(server.address) as log:
                    lone_per_s = _calls_per_s(partial(log.topic("lone").send, _VALUE), run)
                    bulks_per_s = _calls_per_s(partial(log.topic("bulk").send_many, _BULK), run)
            else:
                with redis.Redis.from_url(f"redis://{server.address}") as client:
                    lone_per_s = _calls_per_s(partial(client.xadd, "lone", {b"v": _VALUE}), run)
                    bulks_per_s = _calls_per_s(partial(_add_in_bulk, client), run)

            result = server.drive(Load("pipelined", server.produce(SIZE), 1, DEPTH), run.seconds(1), run.seconds(0.3))
            assert server.stored_count(SIZE) == result.message_count_total, f"{peer.name} has lost messages"
            server.kill()
        yield "`send`, one at a time", {peer.name: lone_per_s}
        yield "`send_many`, 1,000 at a time", {peer.name: bulks_per_s * len(_BULK)}
        yield "produce, pipelined", {peer.name: result.rate}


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
