"""Watches for a second server that accepts writes, such as a former primary that has started again."""

from __future__ import annotations

import asyncio

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.storage.cluster.services.services import DatabaseKeys

_log = logger(__name__)

_INTERVAL_S = 15.0
_SUBJECT = "split"


async def watch_split(keys: DatabaseKeys, problems: Problems) -> None:
    """Report a problem while there is one, until cancelled."""
    reported = None
    while True:
        message = await keys.split_problem()
        if message is None:
            problems.clear(ProblemKind.DATABASE, _SUBJECT)
        elif message != reported:
            _log.error(message)
            problems.report(ProblemKind.DATABASE, message, _SUBJECT)
        reported = message
        await asyncio.sleep(_INTERVAL_S)
