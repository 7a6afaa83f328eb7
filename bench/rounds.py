"""Runs the scenarios: every round goes through all brokers, so that a slow minute of the disk hits them alike."""

from __future__ import annotations

import shutil
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

from bench import floor
from bench.page_cache import fill_free_memory
from bench.peers.logmq import LogMQServer
from bench.peers.peer import Peer, Server
from bench.peers.redis import RedisServer
from bench.scenarios import BATCH, DEPTH, LOG_MESSAGES, SIZE, Kind, Scenario
from logmq.load.plan import Load, LoadPlan
from logmq.load.result import LoadProgress, Result
from logmq.load.run import run
from logmq.load.wire import LoadProtocol

_FILL_TIMEOUT_S = 300.0


@dataclass(frozen=True, slots=True)
class Settings:
    """How long and how often."""

    rounds: int
    duration_s: float
    warmup_s: float
    directory: Path


@dataclass(frozen=True, slots=True)
class Round:
    """What the load generator measured of one broker, and the processor time that the broker took meanwhile.

    The bare loop runs in the load generator's process and takes none besides.
    """

    result: Result
    broker_cpu_s: float = 0.0

    @property
    def broker_cpu_us(self) -> float | None:
        """The broker's processor time a message; None if none was acknowledged."""
        return self._per_message_us(self.broker_cpu_s)

    @property
    def generator_cpu_us(self) -> float | None:
        """The load generator's processor time a message; None if none was acknowledged."""
        return self._per_message_us(self.result.cpu_s)

    def _per_message_us(self, seconds: float) -> float | None:
        count = self.result.message_count
        return round(seconds * 1e6 / count, 3) if count else None


@dataclass(slots=True)
class Comparison:
    """All results: by scenario name, then by broker, one a round."""

    settings: Settings
    results: dict[str, dict[str, list[Round]]] = field(default_factory=dict)

    def add(self, scenario: Scenario, broker: str, measured: Round) -> None:
        """Keep a result, and show it."""
        self.results.setdefault(scenario.name, {}).setdefault(broker, []).append(measured)
        result = measured.result
        errors = f"  {result.error_count:,} ERRORS {dict(result.errors)}" if result.error_count else ""
        p99_ms = result.latency.percentile(99) / 1e6
        print(f"  {broker:16}{result.rate:>12,.0f}/s  p99 {p99_ms:9.3f} ms{errors}", file=sys.stderr, flush=True)


def compare(peers: Sequence[Peer], scenarios: Sequence[Scenario], settings: Settings) -> Comparison:
    """Run everything, interleaved."""
    comparison = Comparison(settings)
    for number in range(settings.rounds):
        for scenario in (each for each in scenarios if not each.reads):
            _announce(number, settings, scenario.title)
            for peer in peers:
                _produce(comparison, scenario, peer)
            if scenario.floor:
                with temporary(settings.directory) as directory:
                    result = floor.measure(directory, SIZE, settings.duration_s, settings.warmup_s)
                comparison.add(scenario, floor.NAME, Round(result))
        reads = [each for each in scenarios if each.reads]
        for peer in peers if reads else ():
            _read(comparison, reads, peer, number)
    return comparison


def _announce(number: int, settings: Settings, title: str) -> None:
    print(f"round {number + 1}/{settings.rounds}: {title}", file=sys.stderr, flush=True)


@contextmanager
def temporary(parent: Path) -> Iterator[Path]:
    """An empty directory, removed afterwards."""
    directory = Path(tempfile.mkdtemp(prefix="bench-", dir=parent))
    try:
        yield directory
    finally:
        shutil.rmtree(directory)


def _produce(comparison: Comparison, scenario: Scenario, peer: Peer) -> None:
    settings = comparison.settings
    fill_free_memory(settings.directory)
    with temporary(settings.directory) as directory, peer.start(directory) as server:
        load = Load(peer.name, server.produce(SIZE), scenario.clients, scenario.depth)
        measured = _measure(server, load, settings.duration_s, settings.warmup_s)
        _check_stored(peer, server, measured.result)
    comparison.add(scenario, peer.name, measured)


def _measure(server: Server, load: Load, duration_s: float, warmup_s: float) -> Round:
    """Run one load, and note the broker's processor time when the warm-up ends and when the measurement does."""
    warm_cpu_s = end_cpu_s = server.cpu_s()

    def note(progress: LoadProgress) -> None:
        nonlocal warm_cpu_s, end_cpu_s
        end_cpu_s = server.cpu_s()
        if progress.warming_up:
            warm_cpu_s = end_cpu_s

    (result,) = run(LoadPlan(server.address, (load,), duration_s, warmup_s), note)
    return Round(result, end_cpu_s - warm_cpu_s)


def _check_stored(peer: Peer, server: Server, result: Result) -> None:
    """What was acknowledged has to be there, and nothing else."""
    stored = server.stored_count(SIZE)
    if result.error_count == 0 and stored != result.message_count_total:
        raise RuntimeError(f"{peer.name} acknowledged {result.message_count_total} messages and has {stored}")


def _read(comparison: Comparison, scenarios: Sequence[Scenario], peer: Peer, number: int) -> None:
    """Fill a log once and let every scenario read it."""
    settings = comparison.settings
    fill_free_memory(settings.directory)
    with temporary(settings.directory) as directory, peer.start(directory) as server:
        if not isinstance(server, LogMQServer | RedisServer):
            return
        _announce(number, settings, f"{peer.name}: reading a log of {LOG_MESSAGES:,} messages")
        fill(server, LOG_MESSAGES)
        for scenario in scenarios:
            wire = _reading_wire(server, scenario.kind)
            if wire is not None:
                budget = LOG_MESSAGES if wire.streams else None
                load = Load(peer.name, wire, scenario.clients, scenario.depth, budget=budget)
                warmup_s = 0.0 if wire.streams else settings.warmup_s
                comparison.add(scenario, peer.name, _measure(server, load, settings.duration_s, warmup_s))


def _reading_wire(server: LogMQServer | RedisServer, kind: Kind) -> LoadProtocol | None:
    """How a broker does it; Redis has no way to be asked for one entry after the other without knowing their ids."""
    if kind is Kind.READ_MANY:
        return server.read_many(SIZE, BATCH)
    if isinstance(server, RedisServer):
        return None
    return server.follow(SIZE) if kind is Kind.FOLLOW else server.read_one(SIZE)


def fill(server: Server, count: int, size: int = SIZE) -> Result:
    """Append `count` messages, pipelined."""
    load = Load("fill", server.produce(size), 1, DEPTH, budget=count)
    (result,) = run(LoadPlan(server.address, (load,), _FILL_TIMEOUT_S))
    if result.error_count or result.message_count != count:
        raise RuntimeError(f"filling failed: {result.message_count} of {count}, {dict(result.errors)}")
    return result


def spread(values: list[float]) -> dict[str, float]:
    return {"median": round(median(values), 2), "min": round(min(values), 2), "max": round(max(values), 2)}
