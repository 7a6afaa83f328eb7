"""Watches how full etcd is. Without auto-compaction it keeps every version of every head, and fills up in hours."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.metrics import ClusterMetrics
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.limits import MIB
from logmq.storage.cluster.services.services import ServiceTimeout
from logmq.wire.cluster_status import EtcdStatus

_log = logger("logmq.storage.cluster.etcd_space")

_COMPACTION_FLAGS = "--auto-compaction-mode=revision --auto-compaction-retention=1000"
FULL = (
    "etcd is full: compact it, defragment it, disarm its alarm (etcdctl alarm disarm), and run it with"
    f" {_COMPACTION_FLAGS}"
)
_INTERVAL_S = 1.0
_REMINDER_S = 600.0
_WARNING_SHARE = 0.25
"""The share of etcd's quota at which to warn. With auto-compaction, a busy cluster uses a few percent."""


def space_warning(status: EtcdStatus) -> str | None:
    """What to do if etcd is filling up, but is not full yet."""
    if status.is_full or status.quota_bytes <= 0 or status.used_bytes < _WARNING_SHARE * status.quota_bytes:
        return None
    return (
        f"etcd is filling up ({status.used_bytes / MIB:,.0f} of {status.quota_bytes / MIB:,.0f} MiB), and nothing is"
        f" acknowledged once it is full: run it with {_COMPACTION_FLAGS}"
    )


def space_problem(status: EtcdStatus) -> str | None:
    """What to do if etcd is filling up or full."""
    return FULL if status.is_full else space_warning(status)


async def watch_space(read: Callable[[], Awaitable[EtcdStatus]], metrics: ClusterMetrics, problems: Problems) -> None:
    """Keep etcd's figures in `metrics` up to date, and report when it fills up, until cancelled."""
    loop = asyncio.get_running_loop()
    warning_due_s = loop.time()
    while True:
        with suppress(ServiceTimeout):  # the member's poll reports it
            status = await read()
            if status.is_full and not metrics.etcd_is_full:
                _log.error(FULL)
            if loop.time() >= warning_due_s and (warning := space_warning(status)):
                _log.warning(warning)
                warning_due_s = loop.time() + _REMINDER_S
            if message := space_problem(status):
                problems.report(ProblemKind.ETCD_SPACE, message)
            else:
                problems.clear(ProblemKind.ETCD_SPACE)
            metrics.etcd_used_bytes = status.used_bytes
            metrics.etcd_quota_bytes = max(0, status.quota_bytes)
            metrics.etcd_is_full = status.is_full
        await asyncio.sleep(_INTERVAL_S)
