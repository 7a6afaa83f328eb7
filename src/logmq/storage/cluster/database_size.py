"""Watches how much of its database a cluster uses. PostgreSQL does not say how much space is left."""

from __future__ import annotations

import asyncio

from logmq.diagnostics.metrics import ClusterMetrics
from logmq.storage.cluster.services.services import RETRY_MAX_S, DatabaseKeys, until_answered

_INTERVAL_S = 15.0


async def watch_size(keys: DatabaseKeys, metrics: ClusterMetrics) -> None:
    """Keep the size in `metrics` up to date, until cancelled."""
    while True:
        metrics.database_bytes = await until_answered(keys.size, RETRY_MAX_S)
        await asyncio.sleep(_INTERVAL_S)
