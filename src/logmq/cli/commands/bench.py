"""`logmq bench produce|consume|mixed`: benchmark a broker's throughput and latency.

Results go to standard output, progress to standard error. Exit code 1 if any request failed or got no response.
"""

import json
import sys
from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from typing import Any

import click

from logmq.cli.app import CommandGroup
from logmq.cli.options.broker import Target, TopicOrPartition, server_option
from logmq.cli.options.parameters import PATH, CountParameter, OneOf, Quantity, Rate, parse_seconds, stacked
from logmq.client.address import Address
from logmq.config import parse_size
from logmq.load.plan import Load, LoadPlan
from logmq.load.processes import run_in_processes
from logmq.load.result import LoadProgress, Result
from logmq.load.text import STAMP_SIZE, TextConsume, TextFollow, TextProduce
from logmq.model import Format
from logmq.remote.calls import TextClient

HEADER_SIZE = 4
"""Bytes before each message in a plain log: the next offset is this and the message's length further."""
ERRORS_SHOWN = 5
RATE_REACHED = 0.98


class Mode(StrEnum):
    """How `bench consume` reads."""

    ONE = "one"
    MANY = "many"
    FOLLOW = "follow"


_TIME = Quantity("time", parse_seconds, "10, 10s or 500ms")
_SIZE = Quantity("bytes", parse_size, "100 or 1KiB")

_topic = click.option(
    "--topic",
    type=TopicOrPartition(),
    default="bench",
    help="Topic to use. The produced messages are not deleted afterwards.",
)
_clients = click.option("--clients", type=CountParameter(min=1), default=1, help="Number of connections.")
_pipeline = click.option("--pipeline", type=CountParameter(min=1), default=1, help="Requests in flight per connection.")
_duration = click.option("duration_ms", "--duration", type=_TIME, default="10s", help="How long to measure.")
_warmup = click.option("warmup_ms", "--warmup", type=_TIME, default="1s", help="How long to warm up before that.")
_rate = click.option(
    "--rate",
    type=Rate(),
    default=0,
    help="Messages per second across all clients, sent on schedule even if the broker is slow; 0 is unlimited.",
)
_processes = click.option(
    "--processes", type=CountParameter(min=1), default=1, help="Number of load-generating processes."
)
_json = click.option(
    "json_file",
    "--json",
    type=PATH,
    metavar="FILE",
    help="Also write the results to this file as JSON; - is standard output.",
)
_timing_options = stacked(_pipeline, _duration, _warmup)
_run_options = stacked(_processes, _json)


@click.group(cls=CommandGroup)
def bench() -> None:
    """Benchmark a broker's throughput and latency."""


@bench.command()
@server_option
@_topic
@_clients
@click.option("--size", type=_SIZE, default="100", help="Size of each message.")
@_timing_options
@_rate
@_run_options
def produce(server: Address, topic: Target, clients: int, size: int, pipeline: int, rate: float, **run: Any) -> None:
    """Append messages and wait until each is acknowledged."""
    load = Load("produce", TextProduce(str(topic), size), clients, pipeline, rate)
    ahead = "one at a time; --pipeline 64 sends ahead" if pipeline == 1 else f"{pipeline} in flight per client"
    click.echo(f"{clients} {'client' if clients == 1 else 'clients'}, messages of {size} bytes, {ahead}", err=True)
    _run_and_report(server, load, **run)


@bench.command()
@server_option
@_topic
@_clients
@click.option("--mode", type=OneOf(Mode), default="one", help="Read one message per request, many, or a stream.")
@click.option("--batch", type=CountParameter(min=1), default=1000, help="Messages per request with --mode many.")
@_timing_options
@click.option("--rate", type=Rate(), default=0, help="Requests per second across all clients; 0 is unlimited.")
@_run_options
def consume(
    server: Address, topic: Target, clients: int, mode: Mode, batch: int, pipeline: int, rate: float, **run: Any
) -> None:
    """Read a topic from its start, repeatedly.

    All of its messages must have the same size, like those of `bench produce`.

    With --mode follow it reads the existing messages once, without a warm-up.
    """
    wire = _inspect_topic(server, topic)
    if mode is Mode.FOLLOW:
        messages = (wire.end - wire.start) // wire.offset_step
        follow = TextFollow(str(topic), wire.message_size)
        run["warmup_ms"] = 0
        _run_and_report(server, Load("follow", follow, clients, budget=messages), **run)
        return
    if mode is Mode.MANY:
        wire = wire.by(batch)
    _run_and_report(server, Load("consume", wire, clients, pipeline, rate), **run)


@bench.command()
@server_option
@_topic
@click.option("--clients", type=CountParameter(min=1), default=1, help="Number of producers.")
@click.option("--followers", type=CountParameter(min=1), default=1, help="Number of consumers that follow the topic.")
@click.option("--size", type=_SIZE, default="100", help=f"Size of each message, at least {STAMP_SIZE}.")
@_timing_options
@_rate
@_run_options
def mixed(
    server: Address, topic: Target, clients: int, followers: int, size: int, pipeline: int, rate: float, **run: Any
) -> None:
    """Produce and consume at the same time.

    The row `deliver` shows the consumers' throughput and the end-to-end latency.
    """
    if size < STAMP_SIZE:
        raise click.UsageError(f"--size must be at least {STAMP_SIZE} bytes, for the timestamp in each message")
    name, index = topic.partition
    with TextClient(server) as client:
        client.produce(name, b"0" * size, partition=index)  # so that the followers find it
    loads = (
        Load("produce", TextProduce(str(topic), size, stamped=True), clients, pipeline, rate),
        Load("deliver", TextFollow(str(topic), size, "latest", stamped=True), followers),
    )
    _run_and_report(server, *loads, **run)


def _inspect_topic(server: Address, topic: Target) -> TextConsume:
    """Find out what there is to read."""
    name, index = topic.partition
    with TextClient(server) as client:
        description = client.describe(name)
        first = client.consume(name, "earliest", partition=index)
    if first is None:
        raise click.UsageError(f"topic {topic} is empty; fill it first: logmq bench produce --topic {topic}")
    step = HEADER_SIZE + len(first.payload) if description.format == Format.PLAIN else 1
    bounds = description.partitions[index]
    return TextConsume(str(topic), len(first.payload), bounds.log_start_offset, bounds.high_watermark, step)


def _run_and_report(
    server: Address, *loads: Load, duration_ms: int, warmup_ms: int, processes: int, json_file: Path | None
) -> None:
    """Run the load, show and save the results, and exit with 1 if any answer was an error."""
    plan = LoadPlan(server, loads, duration_ms / 1e3, warmup_ms / 1e3)
    line = _ProgressLine(loads) if sys.stderr.isatty() else None
    results = run_in_processes(plan, processes, line)
    if line is not None:
        line.clear()
    if json_file is not None:
        _write_json(json_file, plan, results)
    if str(json_file) != "-":
        click.echo("\n".join(_table(results)))
    for remark in _remarks(loads, results):
        click.echo(remark, err=True)
    if any(result.error_count for result in results):
        raise SystemExit(1)


class _ProgressLine:
    """One line on the terminal, overwritten with each update."""

    def __init__(self, loads: Sequence[Load]) -> None:
        self._names = [load.name for load in loads]
        self._before = LoadProgress(0.0, 0.0, True, (0,) * len(loads), 0)

    def __call__(self, progress: LoadProgress) -> None:
        seconds = max(progress.elapsed_s - self._before.elapsed_s, 1e-9)
        rates = [
            f"{name} {(now - before) / seconds:,.0f}/s"
            for name, now, before in zip(self._names, progress.message_counts, self._before.message_counts, strict=True)
        ]
        state = "warming up" if progress.warming_up else "measuring"
        errors = f"   {progress.error_count:,} errors" if progress.error_count else ""
        words = f"{state} {progress.elapsed_s:4.1f}/{progress.total_s:g} s   {'   '.join(rates)}{errors}"
        click.echo(f"\r\x1b[K{words}", err=True, nl=False)
        self._before = progress

    def clear(self) -> None:
        """Remove the line."""
        click.echo("\r\x1b[K", err=True, nl=False)


def _table(results: Sequence[Result]) -> list[str]:
    lines = [
        f"{'':10}{'messages/s':>12}{'MB/s':>9}{'p50 ms':>10}{'p99 ms':>10}{'p99.9 ms':>10}{'max ms':>10}{'errors':>8}"
    ]
    for result in results:
        latencies = ["-"] * 4
        if result.latency.count:
            values = [*map(result.latency.percentile, (50, 99, 99.9)), result.latency.max_ns]
            latencies = [f"{value / 1e6:.3f}" for value in values]
        columns = "".join(f"{latency:>10}" for latency in latencies)
        throughput = f"{result.rate:>12,.0f}{result.bytes_per_second / 1e6:>9,.2f}"
        lines.append(f"{result.name:10}{throughput}{columns}{result.error_count:>8,}")
    return lines


def _remarks(loads: Sequence[Load], results: Sequence[Result]) -> list[str]:
    lines = []
    target_rates = {load.name: load.rate for load in loads}
    for result in results:
        if result.latency.count / max(result.seconds, 1e-9) < target_rates[result.name] * RATE_REACHED:
            lines.append(
                f"{result.name}: the rate of {target_rates[result.name]:,g}/s was not reached; latencies include waits"
            )
        for words, count in result.errors.most_common(ERRORS_SHOWN):
            lines.append(f"{result.name}: {count:,} x {words}")
        if result.unanswered:
            lines.append(f"{result.name}: {result.unanswered:,} requests were never answered")
    if results and results[0].generator_load > 0.9:
        lines.append("the load generator was the bottleneck; try more --processes")
    return lines


def _write_json(file: Path, plan: LoadPlan, results: Sequence[Result]) -> None:
    loads = {
        load.name: {"clients": load.clients, "pipeline": load.depth, "rate": load.rate, "wire": str(load.wire)}
        for load in plan.loads
    }
    document = {
        "server": str(plan.server),
        "duration_s": plan.duration_s,
        "warmup_s": plan.warmup_s,
        "loads": loads,
        "results": {result.name: result.to_json() for result in results},
    }
    text = json.dumps(document, indent=2) + "\n"
    if str(file) == "-":
        click.echo(text, nl=False)
    else:
        file.write_text(text, encoding="utf-8")
