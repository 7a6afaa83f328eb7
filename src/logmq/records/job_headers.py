"""The record headers that queues understand. They are text, so any producer can set them. Log readers ignore them.

logmq-job-due        when the job may start: milliseconds since the epoch, or RFC 3339 (`2030-01-31T09:00:00Z`)
logmq-job-delay      the same as a duration with a unit (`90s`, `10m`). The broker replaces it with `logmq-job-due`,
                     so the producer's clock does not matter
logmq-job-dedup-id   a queue skips the record if it has seen this id within its deduplication window
logmq-job-priority   a whole number from -100 to 100. Ready jobs with a higher one start first; the default is 0

These set conditions for the start of a job:

logmq-job-expires         the job is dropped unless it has started by this time, or this long after it was due
logmq-job-after           the uuids of its parents, separated by commas. It waits until all of them are done
logmq-job-even-if-failed  `true` lets it run once they have ended in any way
logmq-job-unique          a key. Of the jobs of its task that have this key and have not started, only one is kept
logmq-job-exclusive       a key. The jobs of its task that have this key run one at a time
logmq-job-max-per-key     a number from 1 to 10,000. So many jobs with its exclusive key may run at once
logmq-job-line            another exclusive key. The jobs with its own key count as jobs with that one
logmq-job-rate-per-key    a number, such as 5 or 0.2. At most so many jobs with its exclusive key start each second
logmq-job-debounce        a duration. The job is due after this time, and puts off a debounced job with its unique key
                          until then. The broker adds `logmq-job-due`, unless the record has a due time or a delay
logmq-job-max-debounce    a duration. Later calls put the job off until at most this long after it was sent

If a caller does not know its task and sends no keys, a worker computes them. This header leaves some of them out:

logmq-job-without    `unique`, `exclusive`, `debounce` or `merging`, separated by commas. `merging` keeps equal calls
                     from running at once, but does not merge them

The broker adds the last header to a job whose producer has set its timestamp, in two cases: the job is due at once and
expires after a duration, or it has a deduplication id and a timestamp that is far from the broker's clock.

logmq-job-arrived    the time of arrival and the record's timestamp, in milliseconds, with a comma between. It applies
                     only to a record with that timestamp: a copy keeps its deadline, and a new message gets its own

The table `RULES`, at the end of this module, says how each header is read, and what keeps it. A broker refuses a new
message with any other header that begins with `logmq-job-`. In stored messages and their copies,
such a header is ignored.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from itertools import accumulate, repeat
from typing import Any, NamedTuple, TypeAlias

from logmq.config.quantities import parse_duration
from logmq.errors import InvalidJobHeader, shown
from logmq.limits import (
    DEBOUNCE_WAIT_FACTOR,
    JOB_DEDUP_ID_SIZE_MAX,
    JOB_DELAY_MAX_MS,
    JOB_PARENTS_MAX,
    JOB_PRIORITY_MAX,
    JOBS_PER_KEY_MAX,
    RATE_PER_KEY_MAX,
    RATE_PER_KEY_MIN,
)

Headers: TypeAlias = tuple[tuple[str, bytes | None], ...]

DUE = "logmq-job-due"
DELAY = "logmq-job-delay"
DEDUP_ID = "logmq-job-dedup-id"
PRIORITY = "logmq-job-priority"
EXPIRES = "logmq-job-expires"
AFTER = "logmq-job-after"
EVEN_IF_FAILED = "logmq-job-even-if-failed"
UNIQUE = "logmq-job-unique"
EXCLUSIVE = "logmq-job-exclusive"
MAX_PER_KEY = "logmq-job-max-per-key"
LINE = "logmq-job-line"
RATE_PER_KEY = "logmq-job-rate-per-key"
DEBOUNCE = "logmq-job-debounce"
MAX_DEBOUNCE = "logmq-job-max-debounce"
WITHOUT = "logmq-job-without"
ARRIVED = "logmq-job-arrived"

OUTBOX_ID = "logmq-outbox-id"
"""The header by which a relay recognises a job. The deduplication id may be the user's, and shared with other jobs."""
COPIED = "logmq-copied"
"""Marks the copy of a stored message that has an unknown job header, so that a broker accepts the copy."""

_DEAD_LETTER = "__dlq.errors.topic"
"""Every dead letter has this header. Its deduplication id is that of its job, which several groups may have failed."""
_DURATIONS = frozenset({DELAY, DEBOUNCE, MAX_DEBOUNCE})
_MARKS_OF_STORED = frozenset({_DEAD_LETTER, OUTBOX_ID, COPIED})
"""A message with one of these headers has been stored before, and its sender can no longer correct it."""
_PREFIX = b"logmq-job-"
_PRIORITY_NAME = PRIORITY.encode()
_STORED_PRIORITY = re.compile(_PRIORITY_NAME + rb"(?:\x02.|\x04..|\x06...|\x08....)")
"""In a record, the name is followed by the length of the value as a zigzag varint."""
_WHOLE_PRIORITY = re.compile(b"(%s%s)" % (re.escape(bytes([2 * len(_PRIORITY_NAME)])), _STORED_PRIORITY.pattern))
"""A priority header after the length of its name, so that a longer name does not match."""
_UNIQUE_AS_EXCLUSIVE = re.compile(rb"%s(\x40[0-9a-f]{32})\x26%s\1" % (UNIQUE.encode(), EXCLUSIVE.encode()))
"""The two headers as a task writes them, with the lengths of the key and of the second name."""
_PRIORITY_VALUE = re.compile(rb"[+-]?[0-9]{1,3}")
_COUNT_VALUE = re.compile(rb"[0-9]{1,5}")
_RATE_VALUE = re.compile(rb"[0-9]{1,20}(\.[0-9]{1,30})?([eE][+-]?[0-9]{1,3})?")
_ARRIVAL_VALUE = re.compile(rb"([0-9]{1,15}),(-?[0-9]{1,19})")
_UUID_SHAPE = b"00000000-0000-0000-0000-000000000000,"
_DIGITS_AS_ZEROS = bytes.maketrans(b"123456789abcdef", b"0" * 15)
_HEADER_OVERHEAD_SIZE = 32
"""Enough for the lengths in a header, and for the rest of what a batch adds to a record."""
_USUAL_AGE_MS = 1_000
"""A record's delay is not shortened by this much of its age. Otherwise jobs with equal delays could change their order,
if a relay sends them in two requests and the first request takes longer."""
_CLOCK_TOLERANCE_MS = 1_000
"""A timestamp that is this close to the broker's clock serves as the time of arrival."""
_DUE_MIN_MS = 10**11
"""March 1973. A smaller number is almost certainly in seconds."""
_DUE_MAX_MS = 253_402_300_799_999
"""The end of the year 9999. A larger number is almost certainly in microseconds."""


class Conditions(NamedTuple):
    """What has to be true for a job to start."""

    expires_ms: int | None = None
    after: bytes = b""
    even_if_failed: bool = False
    unique: bytes | None = None
    exclusive: bytes | None = None
    max_per_key: int = 1
    line: bytes | None = None
    rate_per_key: float | None = None
    """In jobs a second."""
    debounce_ms: int | None = None
    max_debounce_ms: int | None = None
    """Every job with a `debounce_ms` has this too, and it is not less."""
    without: frozenset[str] = frozenset()
    """The options of its task that the caller has turned off. Only workers act on this."""

    @property
    def involve_other_jobs(self) -> bool:
        """Whether there is more to them than a time."""
        return bool(self.after or self.unique or self.exclusive)

    def parents(self) -> list[str]:
        """The uuids of the jobs that it runs after."""
        return self.after.decode().split(",") if self.after else []


NO_CONDITIONS = Conditions()


class HeaderRule(NamedTuple):
    """A row of `RULES`: all that the clients and the broker need to know about one job header."""

    field: str = ""
    """The field of `Conditions` that gets the header's value. Empty if the header sets no condition."""
    parse: Callable[[str, bytes], Any] | None = None
    """Returns the field's value for the header's name and value. Raises: InvalidJobHeader."""
    needs: str = ""
    """Another header, without which this header is an error."""
    is_ignored_alone: bool = False
    """Whether this header is ignored instead, if the header that it needs is missing."""
    is_copied: bool = False
    """Whether a job that is run again keeps the header. It loses its unique key, so that it replaces no newer call."""
    is_key: bool = False
    """Whether a task puts a hash of its arguments into the header."""
    is_computed: bool = False
    """Whether a worker may add the header to a job whose caller has sent no keys."""


def may_have_job_headers(body: bytes) -> bool:
    """A quick test of uncompressed records: False if none of them has one of these headers."""
    return body.rfind(_PREFIX) >= 0  # twice as fast as searching forwards


def may_have_dedup_ids(body: bytes) -> bool:
    """A quick test of uncompressed records: False if none of them has a deduplication id."""
    return body.rfind(DEDUP_ID.encode()) >= 0


def may_have_lines(body: bytes) -> bool:
    """A quick test of uncompressed records: False if none has an exclusive key, other than a task's unique key.

    Jobs with the same unique key ask for the same work, so their order does not matter.
    """
    count = body.count(EXCLUSIVE.encode())
    return count > 0 and count > len(_UNIQUE_AS_EXCLUSIVE.findall(body))


def may_have_delays(body: bytes) -> bool:
    """A quick test of uncompressed records: False if none of them has a due time or a delay, or is debounced."""
    return any(body.rfind(name.encode()) >= 0 for name in (DUE, DELAY, DEBOUNCE))


def priorities_in(body: bytes, record_count: int) -> set[int]:
    """The priorities of uncompressed records, without decoding them. A value that looks like a header counts, too."""
    first = _STORED_PRIORITY.search(body)
    if first is None:
        return {0}
    count = body.count(_PRIORITY_NAME)
    headers = {first[0]}
    if body.count(first[0]) < count:
        headers = {match[0] for match in _STORED_PRIORITY.finditer(body)}

    priorities = set() if count == record_count else {0}
    for header in headers:
        try:
            priorities.add(_parse_priority(header[len(_PRIORITY_NAME) + 1 :]))
        except InvalidJobHeader:
            priorities.add(0)
    return priorities


def trailing_priorities(body: bytes, record_ends: Sequence[int]) -> list[int] | None:
    """The priority of each of some uncompressed records, without decoding them.

    None if any may have another job header, or has a priority that is invalid or is not its last header.
    """
    parts = _WHOLE_PRIORITY.split(body)  # every second one is a header
    headers = parts[1::2]
    if len(headers) != body.count(_PREFIX):
        return None
    try:
        priorities = {header: _parse_priority(header[len(_PRIORITY_NAME) + 2 :]) for header in set(headers)}
    except InvalidJobHeader:
        return None

    header_ends = list(accumulate(map(len, parts)))[1::2]
    by_end = dict(zip(header_ends, map(priorities.__getitem__, headers), strict=True))
    found = list(map(by_end.pop, record_ends, repeat(0)))
    return None if by_end else found


def read_job_headers(headers: Iterable[tuple[str, bytes | None]], sent_ms: int) -> tuple[int | None, bytes | None, int]:
    """A record's due time, deduplication id and priority. A delay counts from `sent_ms`. Raises: InvalidJobHeader."""
    due_ms = dedup_id = priority = debounce = None
    is_dead_letter = False
    for name, value in headers:
        if name == _DEAD_LETTER:
            is_dead_letter = True
        elif name == DEDUP_ID:
            dedup_id = _parse_key(name, value)
        elif name == PRIORITY:
            if priority is not None:
                raise InvalidJobHeader(name, value, "the message already has a priority")
            priority = _parse_priority(value or b"")
        elif name in {DUE, DELAY}:
            if due_ms is not None:
                raise InvalidJobHeader(name, value, "the message already has a due time or a delay")
            due_ms = _parse_time(name, value or b"") if name == DUE else sent_ms + _parse_duration(name, value or b"")
        elif name == DEBOUNCE:
            debounce = value or b""
    if due_ms is None and debounce is not None and not is_dead_letter:
        due_ms = sent_ms + _parse_duration(DEBOUNCE, debounce)
    return due_ms, None if is_dead_letter else dedup_id, priority or 0


def counts_from_arrival(headers: Headers) -> bool:
    """Whether a record has a delay, or has no due time and is debounced or expires after a duration."""
    values = dict(headers)
    has_duration = DEBOUNCE in values or _is_duration(values.get(EXPIRES) or b"")
    return DELAY in values or (has_duration and DUE not in values and _DEAD_LETTER not in values)


def read_arrival(headers: Headers, timestamp_ms: int) -> int | None:
    """When the record with this timestamp has reached a broker, if its headers say so."""
    match = _ARRIVAL_VALUE.fullmatch(dict(headers).get(ARRIVED) or b"")
    return int(match[1]) if match and int(match[2]) == timestamp_ms else None


def read_conditions(headers: Iterable[tuple[str, bytes | None]], due_ms: int) -> Conditions:
    """A record's conditions. A dead letter has none, whatever its job had. Raises: InvalidJobHeader."""
    values: dict[str, bytes] = {}
    for name, value in headers:
        if name == _DEAD_LETTER:
            return NO_CONDITIONS
        if name in values:
            raise InvalidJobHeader(name, value, "the message already has this header")
        if name in _CONDITIONS:
            values[name] = value or b""
    if not values:
        return NO_CONDITIONS

    fields = {}
    for name, value in values.items():
        field, parse, needs = _CONDITIONS[name]
        if not needs or needs in values:
            fields[field] = parse(name, value)
        elif not RULES[name].is_ignored_alone:
            raise InvalidJobHeader(name, value, f"the message also needs the header {needs}")

    if EXPIRES in values and _is_duration(values[EXPIRES]):
        fields["expires_ms"] += due_ms
    if DEBOUNCE in values:
        debounce_ms = fields["debounce_ms"]
        if fields.setdefault("max_debounce_ms", debounce_ms * DEBOUNCE_WAIT_FACTOR) < debounce_ms:
            raise InvalidJobHeader(MAX_DEBOUNCE, values[MAX_DEBOUNCE], f"it must not be less than {DEBOUNCE}")
    return Conditions(**fields)


def check_names(headers: Sequence[tuple[str, bytes | None]]) -> None:
    """Refuse an unknown job header or unit, unless the message has been stored before. Raises: InvalidJobHeader."""
    for name, value in headers:
        if name not in RULES and name.startswith("logmq-job-"):
            reason = "no job header has this name, and names that begin with logmq-job- are reserved"
        elif name in _DURATIONS and value is not None and value.endswith(b"M"):
            reason = "M could be taken for months; write m for minutes, or d for days"
        else:
            continue
        if _MARKS_OF_STORED.isdisjoint(dict(headers)):
            raise InvalidJobHeader(shown(name), value, reason)
        return


def as_copy(headers: Headers) -> Headers:
    """The headers with which a stored message can be sent again, whatever their names."""
    try:
        check_names(headers)
    except InvalidJobHeader:
        return (*headers, (COPIED, b"true"))
    return headers


def accept_headers(headers: Headers, now_ms: int) -> Headers:
    """Check the headers that a producer has sent, and return them as `with_due_time` does. Raises: InvalidJobHeader."""
    check_names(headers)
    return with_due_time(headers, now_ms)


def with_due_time(headers: Headers, now_ms: int) -> Headers:
    """Check the job headers, and replace a delay with its due time. Raises: InvalidJobHeader.

    A debounced job also gets its due time. Returns the same object if there is nothing to change.
    """
    due_ms, _, _ = read_job_headers(headers, now_ms)
    read_conditions(headers, now_ms)
    if due_ms is None or any(name == DUE for name, _ in headers):
        return headers
    if all(name != DELAY for name, _ in headers):
        return (*headers, (DUE, b"%d" % due_ms))
    return tuple([(DUE, b"%d" % due_ms) if name == DELAY else (name, value) for name, value in headers])


def with_expiry_time(headers: Headers, now_ms: int) -> Headers:
    """Replace a duration for the expiry with its time, for a record that counts as sent at `now_ms`.

    Raises: InvalidJobHeader.
    """
    if not _is_duration(dict(headers).get(EXPIRES) or b""):
        return headers
    due_ms, _, _ = read_job_headers(headers, now_ms)
    expires_ms = read_conditions(headers, due_ms or now_ms).expires_ms
    return tuple([(name, b"%d" % expires_ms if name == EXPIRES and expires_ms else value) for name, value in headers])


def with_remaining_durations(headers: Headers, age_ms: int) -> Headers:
    """Shorten the delay and the expiry of a record that has waited for `age_ms` before it is sent.

    A job whose time is up gets an expiry of 0, so that its queue drops the job, and keeps a record of that. A due time
    needs no change, and neither does an expiry that counts from a due time. Raises: InvalidJobHeader.
    """
    values = dict(headers)
    if DUE in values:
        return headers

    delay_ms, _, _ = read_job_headers(headers, 0)
    remaining_ms = {}
    if delay_ms is not None:
        remaining_ms[DELAY] = max(0, delay_ms - max(0, age_ms - _USUAL_AGE_MS))
    if _is_duration(expiry := values.get(EXPIRES) or b""):
        overdue_ms = max(0, age_ms - (delay_ms or 0))
        remaining_ms[EXPIRES] = max(0, _parse_duration(EXPIRES, expiry) - overdue_ms)

    others = [header for header in headers if header[0] not in remaining_ms]
    return (*others, *[(name, b"%dms" % duration_ms) for name, duration_ms in remaining_ms.items()])


def has_delay_or_expiry(headers: Iterable[tuple[str, bytes | None]]) -> bool:
    """Whether a record has a delay, or expires after a duration."""
    values = dict(headers)
    return DELAY in values or _is_duration(values.get(EXPIRES) or b"")


def misleads_deduplication(headers: Headers, arrived_ms: int, timestamp_ms: int) -> bool:
    """Whether a record has a deduplication id, and a timestamp that does not say when it has arrived."""
    return abs(arrived_ms - timestamp_ms) > _CLOCK_TOLERANCE_MS and read_job_headers(headers, 0)[1] is not None


def with_arrival(headers: Headers, arrived_ms: int, timestamp_ms: int, size_max: int) -> Headers:
    """Add the time of arrival to a result of `with_due_time`. Returns the same object if it has one already.

    The same holds if the headers could then exceed `size_max` bytes, since nobody could copy such a record.
    """
    if read_arrival(headers, timestamp_ms) is not None:
        return headers
    others = [(name, value) for name, value in headers if name != ARRIVED]
    added = (*others, (ARRIVED, b"%d,%d" % (arrived_ms, timestamp_ms)))
    size = sum([len(name.encode()) + len(value or b"") + _HEADER_OVERHEAD_SIZE for name, value in added])
    return added if size <= size_max else headers


def _parse_key(name: str, value: bytes | None) -> bytes:
    if not value or len(value) > JOB_DEDUP_ID_SIZE_MAX:
        raise InvalidJobHeader(name, value, f"expected 1 to {JOB_DEDUP_ID_SIZE_MAX} bytes")
    return value


def _parse_max_per_key(name: str, value: bytes) -> int:
    if _COUNT_VALUE.fullmatch(value) and 1 <= (count := int(value)) <= JOBS_PER_KEY_MAX:
        return count
    raise InvalidJobHeader(name, value, f"expected a whole number from 1 to {JOBS_PER_KEY_MAX}")


def _parse_rate(name: str, value: bytes) -> float:
    if _RATE_VALUE.fullmatch(value) and RATE_PER_KEY_MIN <= (rate := float(value)) <= RATE_PER_KEY_MAX:
        return rate
    raise InvalidJobHeader(name, value, f"expected jobs a second, from {RATE_PER_KEY_MIN:f} to {RATE_PER_KEY_MAX}")


def _parse_flag(name: str, value: bytes) -> bool:
    if value not in {b"true", b"false"}:
        raise InvalidJobHeader(name, value, "expected true or false")
    return value == b"true"


def _parse_without(name: str, value: bytes) -> frozenset[str]:
    options = frozenset(value.decode(errors="replace").split(","))
    if not options <= {"unique", "exclusive", "debounce", "merging"}:
        raise InvalidJobHeader(name, value, "expected unique, exclusive, debounce or merging, separated by commas")
    return options


def _parse_uuids(name: str, value: bytes) -> bytes:
    count = len(value) // len(_UUID_SHAPE) + 1
    if count > JOB_PARENTS_MAX:
        raise InvalidJobHeader(name, value, f"a job can run after at most {JOB_PARENTS_MAX} others")
    if value.translate(_DIGITS_AS_ZEROS) + b"," != _UUID_SHAPE * count:
        raise InvalidJobHeader(name, value, "expected the uuids of jobs in lower case, separated by commas")
    return value


def _is_duration(value: bytes) -> bool:
    return value[-1:].islower() and b":" not in value


def _parse_expiry(name: str, value: bytes) -> int:
    return _parse_duration(name, value) if _is_duration(value) else _parse_time(name, value)


def _parse_priority(value: bytes) -> int:
    if _PRIORITY_VALUE.fullmatch(value) and abs(priority := int(value)) <= JOB_PRIORITY_MAX:
        return priority
    raise InvalidJobHeader(PRIORITY, value, f"expected a whole number from {-JOB_PRIORITY_MAX} to {JOB_PRIORITY_MAX}")


def _parse_time(name: str, value: bytes) -> int:
    if value.isdigit():
        if len(value) < 20 and _DUE_MIN_MS <= (due_ms := int(value)) <= _DUE_MAX_MS:
            return due_ms
        raise InvalidJobHeader(name, value, "a number must be in milliseconds since the epoch, such as 1893456000000")
    try:
        due = datetime.fromisoformat(value.decode("ascii").upper())
    except ValueError:
        expected = "expected milliseconds since the epoch, or a time such as 2030-01-31T09:00:00Z"
        raise InvalidJobHeader(name, value, expected) from None
    if due.tzinfo is None:
        raise InvalidJobHeader(name, value, "the time needs a time zone, such as Z or +01:00")
    return round(due.timestamp() * 1000)


def _parse_duration(name: str, value: bytes) -> int:
    try:
        delay_ms = parse_duration(value.decode("ascii").lower()) if value[-1:].isalpha() or value == b"0" else -1
    except ValueError:
        delay_ms = -1
    if not 0 <= delay_ms <= JOB_DELAY_MAX_MS:
        raise InvalidJobHeader(name, value, "expected a duration with a unit, such as 500ms, 90s, 10m or 7d")
    return delay_ms


RULES: dict[str, HeaderRule] = {
    DUE: HeaderRule(),
    DELAY: HeaderRule(),
    DEDUP_ID: HeaderRule(),
    PRIORITY: HeaderRule(is_copied=True),
    ARRIVED: HeaderRule(),
    AFTER: HeaderRule("after", _parse_uuids),
    EVEN_IF_FAILED: HeaderRule("even_if_failed", _parse_flag),
    UNIQUE: HeaderRule("unique", _parse_key, is_key=True, is_computed=True),
    EXCLUSIVE: HeaderRule("exclusive", _parse_key, is_copied=True, is_key=True, is_computed=True),
    LINE: HeaderRule(
        "line", _parse_key, needs=EXCLUSIVE, is_ignored_alone=True, is_copied=True, is_key=True, is_computed=True
    ),
    EXPIRES: HeaderRule("expires_ms", _parse_expiry),
    MAX_PER_KEY: HeaderRule("max_per_key", _parse_max_per_key, needs=EXCLUSIVE, is_copied=True, is_computed=True),
    RATE_PER_KEY: HeaderRule("rate_per_key", _parse_rate, needs=EXCLUSIVE, is_copied=True, is_computed=True),
    DEBOUNCE: HeaderRule("debounce_ms", _parse_duration, needs=UNIQUE, is_computed=True),
    MAX_DEBOUNCE: HeaderRule("max_debounce_ms", _parse_duration, needs=DEBOUNCE, is_computed=True),
    WITHOUT: HeaderRule("without", _parse_without, is_copied=True),
}
"""Every job header. `read_job_headers` reads the headers that set no condition."""

_CONDITIONS = {name: (rule.field, rule.parse, rule.needs) for name, rule in RULES.items() if rule.parse is not None}
