"""Answers a scrape with all metrics, in the format that the client accepts."""

from __future__ import annotations

import asyncio
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any, NamedTuple

from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.metrics.outbox_series import outbox_series
from logmq.protocols.http.metrics.queue_series import queue_series
from logmq.protocols.http.metrics.registry_series import registry_series
from logmq.protocols.http.metrics.schedule_series import schedule_series
from logmq.protocols.http.metrics.series import group_series, partition_series
from logmq.security.access import Access

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

OPEN_METRICS = "application/openmetrics-text"
_EOF = b"# EOF\n"
"""The end of an OpenMetrics exposition, which may occur only there."""


class Scrape(NamedTuple):
    """A complete exposition."""

    content_type: str
    body: bytes


async def scrape(context: HttpContext, access: Access, address: str, accept: str = "") -> Scrape:
    """All current metrics, collected in steps so that other clients are served meanwhile.

    `access` is the client's. `address` is the broker's, as known to clients. `accept` is the request's header: the
    answer is OpenMetrics if the client accepts it (Prometheus does), else Prometheus' text format.
    """
    open_metrics = OPEN_METRICS in accept
    process = await asyncio.to_thread(_process, open_metrics)
    from logmq.protocols.http.metrics.collector import BrokerCollector  # noqa: PLC0415 - its library is loaded now

    exposition = _exposition(open_metrics)
    few = exposition.generate_latest(BrokerCollector(context, address))
    partitions = await partition_series(context, access)
    await asyncio.sleep(0)
    groups = await group_series(context.broker)
    await asyncio.sleep(0)
    queues = await queue_series(context, open_metrics=open_metrics)
    schedules = await schedule_series(context.broker, open_metrics=open_metrics)
    outboxes = await outbox_series(context.broker)
    series = (partitions, groups, queues, outboxes, schedules, registry_series(context.broker))
    body = b"".join([process, few.removesuffix(_EOF), *map(str.encode, series)])
    if not open_metrics:
        return Scrape("text/plain; version=0.0.4; charset=utf-8", body)
    return Scrape(f"{OPEN_METRICS}; version=1.0.0; charset=utf-8", body + _EOF)


def _exposition(open_metrics: bool) -> Any:
    """The library's module that writes the format."""
    return import_module("prometheus_client.openmetrics.exposition" if open_metrics else "prometheus_client.exposition")


def _process(open_metrics: bool) -> bytes:
    """Metrics of the process. Called in a thread, since it reads files of /proc and loads the library (30 ms)."""
    text: bytes = _exposition(open_metrics).generate_latest(_process_registry())
    return text.removesuffix(_EOF)


@cache
def _process_registry() -> CollectorRegistry:
    from prometheus_client import CollectorRegistry, GCCollector, PlatformCollector, ProcessCollector  # noqa: PLC0415

    registry = CollectorRegistry(auto_describe=False)
    for collector in (ProcessCollector, GCCollector, PlatformCollector):
        collector(registry=registry)
    return registry
