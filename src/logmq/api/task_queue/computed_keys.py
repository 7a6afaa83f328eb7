"""Computes the keys of a job whose caller did not know the task: a `remote_task`, a command, or another language.

The same goes for the tick of a schedule that was set before its task got an exclusive key or a limit.

The worker returns such a job with its keys instead of running it. The job then passes the gate like any other, and
comes back with the keys among its headers (broker/queues/core/computed_keys.py).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from logmq.api.task_queue.conditions import ConditionOptions
from logmq.records import job_headers
from logmq.wire.http.schedules import is_tick
from logmq.wire.jobs import ComputedKeys

if TYPE_CHECKING:
    from logmq.api.jobs.attempt import Attempt
    from logmq.api.task_queue.messages import Call
    from logmq.api.task_queue.middleware import TaskCall

_MERGING_HEADERS = frozenset({job_headers.UNIQUE, job_headers.DEBOUNCE, job_headers.MAX_DEBOUNCE})
_KEY_HEADERS = frozenset({job_headers.UNIQUE, job_headers.EXCLUSIVE})
_LIMIT_HEADERS = frozenset({job_headers.LIMIT, job_headers.MAX_PER_KEY, job_headers.RATE_PER_KEY})


def may_lack_keys(attempt: Attempt, stored: Call) -> bool:
    """Whether a call was made without its task's code, or by a schedule, which may be older than that code."""
    return stored.names is None or is_tick(attempt.record.raw_headers or ())


def _missing_options(options: ConditionOptions, attempt: Attempt) -> ConditionOptions:
    """Return the options of a task that neither the caller nor a worker has applied to a job."""
    names = dict(attempt.record.raw_headers or ()).keys()
    if not names.isdisjoint(_KEY_HEADERS):
        options = ConditionOptions(limit=options.limit)
    return options if names.isdisjoint(_LIMIT_HEADERS) else options.without_limit()


def computed_keys(attempt: Attempt, options: ConditionOptions, call: TaskCall, stored: Call) -> ComputedKeys | None:
    """The keys that a task's `options` give a job; None if the job is to run as it is.

    Raises: TypeError, ValueError, and whatever the function for a key raises.
    """
    options = _missing_options(options, attempt)
    if not options.has_keys:
        return None

    sent = attempt.record.raw_headers or ()
    without = job_headers.read_conditions(sent, 0).without
    if "unique" in without:
        options = options._replace(unique=False, debounce_ms=None)
    if "debounce" in without:
        options = options._replace(debounce_ms=None)
    if "exclusive" in without:
        options = options._replace(exclusive=False)
    if "limit" in without:
        options = options.without_limit()

    has_undecided_headers = bool(options.undecided_headers(call))
    if has_undecided_headers:  # they might name a tenant, and the caller can no longer be asked
        options = options._replace(unique_headers=frozenset())

    is_old = may_be_from_0_14(attempt, stored)
    try:
        headers = options.headers(call, stored)
    except Exception:
        if is_old:  # it was valid when it was stored, and has to run as it would have then
            return None
        raise

    member = attempt.membership()
    is_root = member is not None and member.root == member.enqueued_by
    stays_unmerged = is_old or is_root or has_undecided_headers or "merging" in without
    left_out = _MERGING_HEADERS if stays_unmerged else ()
    headers = [header for header in headers if job_headers.RULES[header[0]].is_computed and header[0] not in left_out]
    if not headers:
        return None
    sent_ms = attempt.record.timestamp_ms or 0
    due_ms, _, _ = job_headers.read_job_headers(sent, sent_ms)
    return ComputedKeys([(name, value or b"") for name, value in headers], max(sent_ms, due_ms or 0))


def may_be_from_0_14(attempt: Attempt, stored: Call) -> bool:
    """Whether release 0.14 may have stored a call. Its callers did not say which options they had turned off.

    The queue knows when it was upgraded. A schedule or an outbox may still send an old call after that, and only
    the call of a remote task shows that it is newer.
    """
    if (attempt.record.timestamp_ms or 0) < attempt.upgraded_ms:
        return True
    headers = dict(attempt.record.raw_headers or ())
    was_stored_elsewhere = job_headers.OUTBOX_ID in headers or is_tick(headers.items())
    return was_stored_elsewhere and not stored.remote
