"""Ranges of a table's log that could not be read. They may come back, so only the operator can give them up."""

import asyncio
from collections.abc import Sequence

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import Damaged, LogMQError
from logmq.limits import TABLE_RECHECK_S
from logmq.model import TopicPartition
from logmq.storage.engine import LogStore

_log = logger(__name__)


def is_accepted(gaps: Sequence[Damaged], config: Config) -> bool:
    """Whether the operator has accepted this loss. A setting that is left in place accepts no later one."""
    return _name_of(gaps) in config.accept_lost_rows


def _name_of(gaps: Sequence[Damaged]) -> str:
    return f"{gaps[0].partition}:{gaps[0].first_offset}-{gaps[-1].next_offset}"


def report_gaps(store: LogStore, partition: TopicPartition, gaps: Sequence[Damaged]) -> None:
    """Tell the operator that a table is incomplete, and what to do."""
    message = (
        "an internal table is incomplete: put the missing file or object back, or give its rows up by restarting with"
        f" --accept-lost-rows={_name_of(gaps)}"
    )
    _log.error(message)
    store.metrics.problems.report(ProblemKind.INCOMPLETE_TABLE, message, str(partition))


async def wait_for_rows(store: LogStore, partition: TopicPartition, gaps: Sequence[Damaged]) -> None:
    """Report the gaps, and return when the start of one of them can be read."""
    report_gaps(store, partition, gaps)
    try:
        while True:
            await asyncio.sleep(TABLE_RECHECK_S)
            if any([await _is_readable(store, partition, gap.first_offset) for gap in gaps]):
                break
    finally:
        store.metrics.problems.clear(ProblemKind.INCOMPLETE_TABLE, str(partition))
    _log.info("rows of an internal table are back; loading it again", extra={"partition": str(partition)})


async def _is_readable(store: LogStore, partition: TopicPartition, offset: int) -> bool:
    try:
        await store.read(partition, max(offset, store.bounds(partition).log_start_offset), 1)
    except LogMQError:
        return False
    return True
