"""Checks the arguments of acknowledgements, before any of them reaches a queue."""

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from logmq.broker.queues.core.outcomes import shortened
from logmq.errors import InvalidJobRequest, LogMQError, MessageTooLarge
from logmq.limits import (
    JOB_BOOKMARK_SIZE_MAX,
    JOB_DELAY_MAX_MS,
    JOB_LOCK_MAX_MS,
    JOB_LOCK_MIN_MS,
    JOB_PROGRESS_SIZE_MAX,
    JOB_RESULT_PROBLEM_LENGTH_MAX,
    JOB_RESULT_SIZE_MAX,
    JOBS_ACKNOWLEDGED_MAX,
    JSON_DEPTH_MAX,
)
from logmq.values.json_depth import is_deeper_than
from logmq.wire.changed_results import stored_result
from logmq.wire.jobs import Ack, Outcome, check_range

_JSON_LIMITS = dict.fromkeys(Outcome, ("progress", JOB_PROGRESS_SIZE_MAX)) | {
    Outcome.DONE: ("a result", JOB_RESULT_SIZE_MAX),
    Outcome.SAVE: ("a bookmark", JOB_BOOKMARK_SIZE_MAX),
}
"""By outcome, what the `json` of an acknowledgement is called in errors, and its largest size."""


def check_acks(acks: Sequence[Ack]) -> tuple[list[Ack], dict[int, LogMQError]]:
    """The valid acknowledgements with long reasons shortened, and the errors of the others by their indexes.

    Their results have the form in which they are stored. Raises: InvalidJobRequest, if they name too many jobs.
    """
    count = 0
    for ack in acks:
        count += len(ack.offsets)
    check_range("the number of acknowledged jobs", count, 0, JOBS_ACKNOWLEDGED_MAX)

    has_reasons = False
    valid: list[Ack] = []
    invalid: dict[int, LogMQError] = {}
    for index, ack in enumerate(acks):
        has_reasons = has_reasons or bool(ack.reason)
        stored = _with_stored_result(ack) if ack.result_problem else ack
        try:
            if stored.json is not None:
                _check_json(ack, stored.json)
            if ack.duration_ms is not None:
                _check_duration(ack, ack.duration_ms)
        except (InvalidJobRequest, MessageTooLarge) as error:
            invalid[index] = error.with_traceback(None)  # the traceback would keep this frame in a reference cycle
        else:
            valid.append(stored)
    if has_reasons:
        valid = _with_short_reasons(valid)
    return valid, invalid


def with_invalid(errors: list[LogMQError | None], invalid: dict[int, LogMQError]) -> list[LogMQError | None]:
    """The errors of all acknowledgements in order, given those of the valid and of the invalid ones."""
    of_valid = iter(errors)
    return [invalid.get(index) or next(of_valid) for index in range(len(errors) + len(invalid))]


def _with_stored_result(ack: Ack) -> Ack:
    """Move the problem of a result into that result, whose limit on size then covers both."""
    if ack.outcome is not Outcome.DONE or ack.json is None:
        return ack
    problem = ack.result_problem[:JOB_RESULT_PROBLEM_LENGTH_MAX]
    return replace(ack, json=stored_result(ack.json, problem), result_problem="")


def _check_duration(ack: Ack, duration_ms: int) -> None:
    """Check the lock time of an EXTEND, or the delay of any other outcome. Raises: InvalidJobRequest."""
    if ack.outcome is Outcome.EXTEND:
        check_range("the lock time in milliseconds", duration_ms, JOB_LOCK_MIN_MS, JOB_LOCK_MAX_MS)
    else:
        check_range("the delay in milliseconds", duration_ms, 0, JOB_DELAY_MAX_MS)


def _check_json(ack: Ack, json: bytes) -> None:
    """Check that the JSON in an acknowledgement belongs to one job, is small enough, and is valid.

    Raises: InvalidJobRequest, MessageTooLarge.
    """
    what, size_max = _JSON_LIMITS[ack.outcome]
    if len(ack.offsets) != 1:
        raise InvalidJobRequest(f"{what} must belong to exactly one job")
    if len(json) > size_max:
        raise MessageTooLarge(len(json), size_max, what + " can have at most {}")  # the error fills in the limit
    if is_deeper_than(json, JSON_DEPTH_MAX):
        raise InvalidJobRequest(f"{what} must be JSON of at most {JSON_DEPTH_MAX} levels")
    try:
        msgspec.json.decode(json)
    except ValueError as error:
        raise InvalidJobRequest(f"{what} must be JSON: {error}") from None


def _with_short_reasons(acks: Sequence[Ack]) -> list[Ack]:
    """Shorten long reasons. The more acknowledgements a request has, the less room each reason gets."""
    reasons = {text: shortened(text, len(acks)) for text in {ack.reason for ack in acks} if text}
    return [replace(ack, reason=reasons[ack.reason]) if ack.reason else ack for ack in acks]
