"""Watches the size of a cluster's database, and for a second server that accepts writes, such as a former primary."""

import asyncio

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.metrics import ClusterMetrics
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.storage.cluster.services.services import RETRY_MAX_S, DatabaseKV, until_answered

_log = logger("logmq.storage.cluster.database_split")

_INTERVAL_S = 15.0
_SUBJECT = "split"


async def watch_database(kv: DatabaseKV, metrics: ClusterMetrics) -> None:
    """Keep a database's size and problems up to date, until cancelled."""
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(_watch_size(kv, metrics))
        tasks.create_task(_watch_split(kv, kv.problems))


async def _watch_split(kv: DatabaseKV, problems: Problems) -> None:
    """Report a problem while two servers accept writes, until cancelled."""
    reported = None
    while True:
        message = await kv.split_problem()
        if message is None:
            problems.clear(ProblemKind.DATABASE, _SUBJECT)
        elif message != reported:
            _log.error(message)
            problems.report(ProblemKind.DATABASE, message, _SUBJECT)
        reported = message
        await asyncio.sleep(_INTERVAL_S)


async def _watch_size(kv: DatabaseKV, metrics: ClusterMetrics) -> None:
    """Keep the size in `metrics` up to date, until cancelled. PostgreSQL does not say how much space is left."""
    while True:
        metrics.database_bytes = await until_answered(kv.size, RETRY_MAX_S)
        await asyncio.sleep(_INTERVAL_S)
