"""What each broker reports about itself in etcd, where `logmq cluster status` finds it without a login at any broker.

    requests/<incarnation>    its requests to the object store per second of the last minute, which say what it costs:
                              {"put": 4.3, "get": 0.1, "list": 0.3}
    problems/<incarnation>    its lasting problems, as a JSON list of kinds and messages

The reports of dead brokers are ignored, and deleted by the next broker that makes its first report.
"""

import asyncio
import json
from collections import deque
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any

from logmq.diagnostics.problems import Problem, ProblemKind, Problems
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.services.services import TRANSACTION_SIZE_MAX, KVStore, ServiceTimeout
from logmq.wire.cluster_status import RequestRates

PROBLEMS = "problems/"
REQUESTS = "requests/"

LOAD_KINDS = frozenset({ProblemKind.SATURATED, ProblemKind.LIMIT})
"""The problems that come from heavy use, which must not fail a health check."""

_PROBLEMS_INTERVAL_S = 1.0

_PRICES = {"put": 0.005 / 1000, "get": 0.0004 / 1000, "list": 0.005 / 1000}
"""Dollars per request: the list prices of S3 Standard in us-east-1."""
_MONTH_S = 30 * 24 * 3600
_RATES_INTERVAL_S = 10
_WINDOW_S = 60


class Report:
    """This broker's key under one prefix."""

    def __init__(self, leadership: Leadership, prefix: str) -> None:
        self._leadership = leadership
        self._prefix = prefix
        self._published: bytes | None = None
        """The key's value; None if it is not known."""

    async def publish(self, facts: object) -> None:
        """Store these facts as JSON, if they have changed. If etcd does not answer, the next call tries again."""
        value = json.dumps(facts).encode()
        if value == self._published:
            return

        is_first = self._published is None
        self._published = None
        with suppress(ServiceTimeout):
            deletes = await self._left_behind() if is_first else []
            puts = {self._prefix + self._leadership.incarnation: value}
            await self._leadership.kv.commit(self._leadership.alive, puts, deletes)
            self._published = value

    async def _left_behind(self) -> list[str]:
        """The keys of dead brokers, as many as fit into a transaction beside one write."""
        reports = await self._leadership.kv.under(self._prefix)
        living = await self._leadership.kv.under(BROKERS)
        names = [key.removeprefix(self._prefix) for key in reports]
        dead = [name for name in names if BROKERS + name not in living and name != self._leadership.incarnation]
        return [self._prefix + name for name in dead[: TRANSACTION_SIZE_MAX - 1]]


async def read_reports(kv: KVStore, prefix: str, incarnations: Collection[str]) -> dict[str, Any]:
    """What these brokers have published under a prefix, by incarnation. Raises: ServiceTimeout."""
    stored = await kv.under(prefix)
    return {name: json.loads(stored[prefix + name].value) for name in incarnations if prefix + name in stored}


async def read_problems(kv: KVStore, incarnations: Collection[str]) -> dict[str, list[Problem]]:
    """The problems that these brokers have published, by incarnation. Raises: ServiceTimeout."""
    reports = await read_reports(kv, PROBLEMS, incarnations)
    return {name: [Problem(kind, message) for kind, message in report] for name, report in reports.items()}


async def publish_problems(leadership: Leadership, problems: Problems) -> None:
    """Keep this broker's key up to date with its problems, until cancelled."""
    report = Report(leadership, PROBLEMS)
    while True:
        await asyncio.sleep(_PROBLEMS_INTERVAL_S)
        await report.publish(problems.current())


async def publish_rates(leadership: Leadership, counts: Mapping[str, int]) -> None:
    """Keep this broker's key up to date with these growing counts, until cancelled."""
    loop = asyncio.get_running_loop()
    samples = deque([(loop.time(), dict(counts))], _WINDOW_S // _RATES_INTERVAL_S)
    report = Report(leadership, REQUESTS)
    while True:
        await asyncio.sleep(_RATES_INTERVAL_S)
        began_s, before = samples[0]
        rates = {kind: round((count - before[kind]) / (loop.time() - began_s), 2) for kind, count in counts.items()}
        samples.append((loop.time(), dict(counts)))
        await report.publish(rates)


async def request_rates(kv: KVStore, incarnations: Collection[str]) -> RequestRates:
    """The sum of what these brokers have published. Raises: ServiceTimeout."""
    reports = (await read_reports(kv, REQUESTS, incarnations)).values()
    rates = {kind: round(sum(report[kind] for report in reports), 2) for kind in _PRICES}
    dollars = _MONTH_S * sum(rates[kind] * price for kind, price in _PRICES.items())
    return RequestRates(rates["put"], rates["get"], rates["list"], round(dollars, 2), len(reports))
