"""What clients do about brokers up to 0.2.1, which do not announce their features (`wire/features.py`).

A probe finds out about one feature, with a request that has no effect. No new feature needs a probe, since a broker
that announces nothing lacks it. The other functions recognize how such a broker refuses what it does not know.

The text protocol has no place for an announcement, so `Connection.send` has a check of its own.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from uuid import UUID

from logmq.client.errors import ServerError, too_old
from logmq.client.http_link import Caller, RequestRefused
from logmq.errors import NotAuthorized, UnknownGroup, UnknownJob
from logmq.wire.http.queues import FIND_JOB
from logmq.wire.http.records import READ_RECORDS, ReadQuery
from logmq.wire.http.tasks import DEFAULT_GROUP
from logmq.wire.http.workers import REPORT_PROGRESS, Progress
from logmq.wire.job_records import as_uuid

_NO_UUID = str(UUID(int=0))


# -- probes ------------------------------------------------------------------------------------------------------------


async def probe_job_conditions(caller: Caller) -> bool:
    """Whether jobs can have conditions, which came with lookups by uuid. Create a queue of tasks first."""
    try:
        await caller.call(FIND_JOB(group=DEFAULT_GROUP, job=_NO_UUID))
    except (UnknownJob, UnknownGroup, NotAuthorized):
        return True
    except ServerError as error:
        if error.code in {"NOT_FOUND", "INVALID_JOB_REQUEST"}:
            return False
        raise
    return True


async def probe_job_results(caller: Caller, group: str, topic: str) -> bool:
    """Whether jobs can have results, which came with reports of progress. Raises: as `caller`."""
    try:
        await caller.call(REPORT_PROGRESS(Progress(receipts=[]), group=group, topic=topic))
    except ServerError as error:
        if error.code == "NOT_FOUND":
            return False
        raise
    return True


async def probe_decoded_records(caller: Caller, topic: str) -> bool:
    """Whether the broker can decode records. Raises: as `caller`."""
    try:
        await caller.call(READ_RECORDS(ReadQuery(offset="latest", decode=True), topic=topic))
    except RequestRefused as error:
        if error.field == "decode":
            return False
        raise
    return True


# -- refusals ----------------------------------------------------------------------------------------------------------


@contextmanager
def refused_as_too_old(action: str, codes: Collection[str] = ("INVALID_INPUT",)) -> Iterator[None]:
    """Report these refusals of a valid request as a broker that is too old for `action`."""
    try:
        yield
    except ServerError as error:
        if error.code in codes:
            raise too_old(action) from error
        raise


@contextmanager
def needing_bookmarks() -> Iterator[None]:
    """Report a broker that refuses a fresh start of a job as too old."""
    try:
        yield
    except RequestRefused as error:
        if error.field == "fresh":
            raise too_old("keep or drop bookmarks") from error
        raise


def needing_records() -> AbstractContextManager[None]:
    """Report a broker that lacks the paths for tasks as too old."""
    return refused_as_too_old("look at jobs by their tasks", ["NOT_FOUND"])


def needing_outboxes() -> AbstractContextManager[None]:
    """Report a broker that lacks the paths for outboxes, as those up to 0.7.0 do, as too old."""
    return refused_as_too_old("look at outboxes", ["NOT_FOUND"])


@contextmanager
def needing_uuids(ids: Sequence[str]) -> Iterator[None]:
    """Report a broker as too old if it takes one of these uuids for a malformed id, or lacks the path for it."""
    try:
        yield
    except ServerError as error:
        if error.code in {"INVALID_JOB_ID", "NOT_FOUND"} and any(map(as_uuid, ids)):
            raise too_old("find a job by its uuid") from error
        raise
