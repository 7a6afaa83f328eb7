"""What each broker reports about itself in etcd, where `logmq cluster status` finds it without a login at any broker.

    requests/<incarnation>    its requests to the object store, see cost.py
    problems/<incarnation>    its lasting problems, as a JSON list of kinds and messages

The reports of dead brokers are ignored, and deleted by the next broker that makes its first report.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection
from contextlib import suppress
from typing import Any

from logmq.diagnostics.problems import Problem, Problems
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.leadership import Leadership
from logmq.storage.cluster.services.services import TRANSACTION_SIZE_MAX, Keys, ServiceTimeout

PROBLEMS = "problems/"

_PROBLEMS_INTERVAL_S = 1.0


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
            await self._leadership.keys.commit(self._leadership.alive, puts, deletes)
            self._published = value

    async def _left_behind(self) -> list[str]:
        """The keys of dead brokers, as many as fit into a transaction beside one write."""
        reports = await self._leadership.keys.under(self._prefix)
        living = await self._leadership.keys.under(BROKERS)
        names = [key.removeprefix(self._prefix) for key in reports]
        dead = [name for name in names if BROKERS + name not in living and name != self._leadership.incarnation]
        return [self._prefix + name for name in dead[: TRANSACTION_SIZE_MAX - 1]]


async def read_reports(keys: Keys, prefix: str, incarnations: Collection[str]) -> dict[str, Any]:
    """What these brokers have published under a prefix, by incarnation. Raises: ServiceTimeout."""
    stored = await keys.under(prefix)
    return {name: json.loads(stored[prefix + name].value) for name in incarnations if prefix + name in stored}


async def read_problems(keys: Keys, incarnations: Collection[str]) -> dict[str, list[Problem]]:
    """The problems that these brokers have published, by incarnation. Raises: ServiceTimeout."""
    reports = await read_reports(keys, PROBLEMS, incarnations)
    return {name: [Problem(kind, message) for kind, message in report] for name, report in reports.items()}


async def publish_problems(leadership: Leadership, problems: Problems) -> None:
    """Keep this broker's key up to date with its problems, until cancelled."""
    report = Report(leadership, PROBLEMS)
    while True:
        await asyncio.sleep(_PROBLEMS_INTERVAL_S)
        await report.publish(problems.current())
