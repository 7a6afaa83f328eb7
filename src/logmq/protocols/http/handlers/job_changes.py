"""Answers a call that retries or cancels the jobs that match. Clients may follow it as Server-Sent Events:

    event: progress    data: {"count": 0, "found": 5000, "is_finding": true}
    event: progress    data: {"count": 4000, "found": 90000}
    event: end         data: {"count": 90000}
    event: problem     data: a problem document

Progress is reported only while the work advances, so a client times out if the work is stuck.
If the client disconnects while jobs are being found, nothing is changed. Once all are found, the change goes on.
"""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from typing import Any

from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.queues.operations.bulk_changes import ChangeProgress
from logmq.errors import LogMQError
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import problem_of
from logmq.protocols.http.requests.bodies import EVENTS, JSON, answer_events, answer_json, event_of
from logmq.protocols.http.requests.negotiation import negotiate_type
from logmq.wire.http.tasks import ChangedJobs

_PROGRESS_INTERVAL_S = 0.2


async def answer_change(
    request: Request, change: Coroutine[Any, Any, ChangedJobs], progress: ChangeProgress
) -> Response:
    """Run a change, and answer with its result or with its progress. An early error gets its own HTTP status."""
    if negotiate_type(request, (JSON, EVENTS)) == JSON:
        return answer_json(await change)

    changing = context_of(request).job_changes.start(change)
    changing.add_done_callback(lambda _: changing.cancelled() or changing.exception())  # the client may have gone
    await asyncio.wait([changing], timeout=_PROGRESS_INTERVAL_S)
    if changing.done():
        return answer_events([event_of("end", changing.result())])
    return answer_events(_events(changing, progress))


async def _events(changing: asyncio.Task[ChangedJobs], progress: ChangeProgress) -> AsyncIterator[bytes]:
    reported_count = None
    try:
        while not changing.done():
            if progress.step_count != reported_count:
                reported_count = progress.step_count
                report = ChangedJobs(progress.changed_count, found=progress.found_count, is_finding=progress.is_finding)
                yield event_of("progress", report)
            await asyncio.wait([changing], timeout=_PROGRESS_INTERVAL_S)
        yield event_of("end", changing.result())
    except LogMQError as error:
        yield event_of("problem", problem_of(error))
    finally:
        if progress.is_finding:
            changing.cancel()
