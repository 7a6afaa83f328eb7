"""What the clients and brokers of protocol 3, which is LogMQ 0.14, need from today's broker.

Delete this module, and the code that uses it, when the protocol number becomes 5.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeAlias
from urllib.parse import parse_qsl

import msgspec
from msgspec import Raw

from logmq.wire.job_state import HELD_AS, FoundState

NUMBER = 3

# -- features ----------------------------------------------------------------------------------------------------------
# Protocol 3 switches a feature off unless its name is announced. Its workers also read `Taken.keeps_bookmarks` and
# `Taken.counts_progress`, which are always true.

CLIENT_FEATURES = (
    "decoded_records", "job_results", "job_conditions", "max_per_key", "conditional_appends", "rate_per_key",
    "debounce",
)  # fmt: skip
"""For `GET /broker`."""
CLIENT_SOFTWARE = "logmq-python"
KAFKA_FEATURES = {f"logmq.{name}": (1, 1) for name in CLIENT_FEATURES}
"""For the ApiVersions response to `CLIENT_SOFTWARE`, each with its lowest and its current level."""
MEMBER_FEATURES = (
    "answers_suspicion", "archives_transactional_ids", "checks_conditions", "converts_topics", "counts_progress",
    "debounce", "detects_late_writes", "keeps_bookmarks", "keeps_records", "keeps_results", "knows_fnv1a",
    "knows_max_per_key", "knows_prefetch", "orders_events", "rate_per_key", "reaches_applicants", "reads_compacted",
)  # fmt: skip
"""For a broker's announcement in its cluster."""

# -- members -----------------------------------------------------------------------------------------------------------
# Only the brokers of protocol 3 make these calls.

FILTER_JOBS = "queues.search"
SELECT_JOBS = "queues.select"
CHECK_REGISTRY = "registry.supported"
CHECK_SCHEDULES = "schedules.supported"


def number_of_member(announcement: Mapping[str, Any]) -> int:
    """The protocol number in a member's announcement. Releases before 0.14 also announce 3, but count as 2."""
    number: int = announcement.get("format", NUMBER - 1)
    if number == NUMBER and "debounce" not in announcement:
        return NUMBER - 1
    return number


# -- the text protocol -------------------------------------------------------------------------------------------------


def is_send_probe(line: bytes, following: bytes) -> bool:
    """Whether a line is the bare SEND by which its client asks whether that command exists.

    The client waits for the answer, so the first four bytes that follow the line can only be those of another SEND.
    """
    return line == b"SEND" and following in {b"", b"SEND"}


# -- keys --------------------------------------------------------------------------------------------------------------

KEY_RECORDS = "/topics/{topic}/keys/{key}/records"


def translated_key_query(query: bytes) -> bytes:
    """Its followers of a key ask for the check of `after` by giving that a suffix, such as `_1-4`."""
    is_checked = "_" in dict(parse_qsl(query.decode(errors="replace"))).get("after", "_")
    return query if is_checked else query + b"&check_after=false"


# -- states of jobs, and HTTP ------------------------------------------------------------------------------------------
# Its queues call a failed job `dead`, a waiting job `delayed`, and every job that has left `finished`.

FINISHED_OUTCOMES = frozenset({"done", "duplicate", "retried"})
"""The outcomes that the record of a job can have which its searches call `finished`."""

_CLIENT_HEADERS = [b"host", b"accept", b"content-type", b"content-length"]
_QUEUE = "/groups/{group}/queues/{topic}"
_Object: TypeAlias = dict[str, Any]


def searched_state(group: str, state: FoundState, *, has_result: bool) -> FoundState:
    """The state of a job in its searches. In an application without a name, only a job with a result is `done`."""
    is_done = state == "done" and (has_result or group != "tasks")
    return "finished" if state in FINISHED_OUTCOMES and not is_done else state


def is_client(headers: Sequence[tuple[bytes, bytes]]) -> bool:
    """Whether an HTTP request without a protocol number is from its client, and not from `curl` or another program."""
    names = [name for name, _ in headers]
    return names[: len(_CLIENT_HEADERS)] == _CLIENT_HEADERS and b"user-agent" not in names


def translated_parameters(given: Mapping[str, str]) -> dict[str, str]:
    """Today's form of the parameters with which its client lists or searches jobs."""
    parameters = dict(given)
    is_waiting = parameters.pop("waiting", "") == "true"
    if given.get("state") == "dead":
        parameters["state"] = "failed"
    elif given.get("state") == "delayed" and is_waiting:
        parameters["state"] = "waiting"
    return parameters


def translated_change(path: str, body: bytes) -> bytes:
    """Today's form of the body with which its client retries or cancels jobs. Raises: msgspec.DecodeError."""
    fields: _Object = _fields(body)
    if states := _value(fields, "states", list[str] | None):
        fields["states"] = ["failed" if state == "dead" else state for state in states]
        if path.startswith(_QUEUE) and "delayed" in states:
            fields["states"].append("waiting")
    return msgspec.json.encode(fields)


def translated_answer(path: str, answer: bytes) -> bytes:
    """The answer to a call with one of the paths of `ANSWERS`, as its client reads it."""
    return msgspec.json.encode(ANSWERS[path](_fields(answer)))


def _fields(document: bytes | Raw) -> _Object:
    """The fields of an object stay encoded, so that results and messages keep their exact JSON."""
    return msgspec.json.decode(document, type=dict[str, Raw])


def _value(fields: _Object, name: str, kind: Any = Any) -> Any:
    return msgspec.json.decode(fields.get(name, b"null"), type=kind)


def _counts(fields: _Object) -> _Object:
    fields["dead"] = fields.pop("failed")
    fields["delayed"] = _value(fields, "delayed") + _value(fields, "waiting")
    return fields


def _queue(fields: _Object) -> _Object:
    if counters := _value(fields, "counters"):
        counters["dead"] = counters.pop("failed")
        fields["counters"] = counters
    return _counts(fields)


def _group(fields: _Object) -> _Object:
    if "jobs" in fields:
        fields["jobs"] = _counts(_fields(fields["jobs"]))
    fields["lag"] = (_value(fields, "lag_records") or 0) + (_value(fields, "lag_bytes") or 0)
    return fields


def _partition(fields: _Object) -> _Object:
    """Its `logmq group seek` reads the deprecated name."""
    return fields | {"high_watermark": fields["last_stable_offset"]}


def _job(fields: _Object) -> _Object:
    fields["state"] = HELD_AS[_value(fields, "state")] if _value(fields, "in_queue") else "finished"
    del fields["in_queue"]
    return fields


def _parent(fields: _Object) -> _Object:
    if _value(fields, "job", dict[str, Raw] | None):
        fields["job"] = _job(_fields(fields["job"]))
    return fields


def _each(name: str, translate: Callable[[_Object], _Object]) -> Callable[[_Object], _Object]:
    return lambda page: page | {name: [translate(_fields(item)) for item in _value(page, name, list[Raw])]}


ANSWERS: Mapping[str, Callable[[_Object], _Object]] = {
    "/topics/{topic}": _each("partitions", _partition),
    "/groups": _each("groups", _group),
    "/queues": _each("queues", _queue),
    "/groups/{group}/queues": _each("queues", _queue),
    "/groups/{group}/jobs/{job}": _job,
    _QUEUE: _queue,
    f"{_QUEUE}/jobs": _each("jobs", _job),
    f"{_QUEUE}/jobs/{{job}}": _job,
    f"{_QUEUE}/jobs/{{job}}/parents": _each("parents", _parent),
}
JOB_LISTS = frozenset({"/jobs", f"{_QUEUE}/jobs"})
JOB_CHANGES = frozenset({"/jobs/retry", "/jobs/cancel", f"{_QUEUE}/jobs/retry", f"{_QUEUE}/jobs/cancel"})
