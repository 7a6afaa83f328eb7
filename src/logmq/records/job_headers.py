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
logmq-job-line            the usual spelling of the exclusive key, which the broker compares in place of that key
logmq-job-limit           the name of a limit, which all tasks and queues of the group share. It needs places or a rate
logmq-job-limit-key       a key. Each key of a limit has its own places and its own rate
logmq-job-limit-places    a number from 1 to 10,000. So many jobs with its limit and key may run at once
logmq-job-limit-rate      a number, such as 5 or 0.2. At most so many jobs with its limit and key start each second
logmq-job-max-per-key     these two are the short form of a limit that only its task uses, with its exclusive key as
logmq-job-rate-per-key    the limit's key. job_keys.py translates them
logmq-job-debounce        a duration. The job is due after this time, and puts off a debounced job with its unique key
                          until then. The broker adds `logmq-job-due`, unless the record has a due time or a delay
logmq-job-max-debounce    a duration. Later calls put the job off until at most this long after it was sent

This header makes a job the member of a tree:

logmq-job-tree       the uuid of the tree's root, which for the root is its own. A comma and the uuid of the job that
                     has enqueued the member may follow

If a caller does not know its task and sends no keys, a worker computes them. This header leaves some of them out:

logmq-job-without    `unique`, `exclusive`, `limit`, `debounce` or `merging`, separated by commas. `merging` keeps
                     equal calls from running at once, but does not merge them

The broker adds the last header to a job whose producer has set its timestamp, in two cases: the job is due at once and
expires after a duration, or it has a deduplication id and a timestamp that is far from the broker's clock.

logmq-job-arrived    the time of arrival and the record's timestamp, in milliseconds, with a comma between. It applies
                     only to a record with that timestamp: a copy keeps its deadline, and a new message gets its own

The table `RULES`, at the end of this module, says how each header is read, and what keeps it. A broker refuses a new
message with any other header that begins with `logmq-job-`. In stored messages and their copies,
such a header is ignored.
"""

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from datetime import datetime
from itertools import accumulate, repeat
from typing import Any, NamedTuple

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

Headers = tuple[tuple[str, bytes | None], ...]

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
LIMIT = "logmq-job-limit"
LIMIT_KEY = "logmq-job-limit-key"
LIMIT_PLACES = "logmq-job-limit-places"
LIMIT_RATE = "logmq-job-limit-rate"
DEBOUNCE = "logmq-job-debounce"
MAX_DEBOUNCE = "logmq-job-max-debounce"
TREE = "logmq-job-tree"
WITHOUT = "logmq-job-without"
ARRIVED = "logmq-job-arrived"

LIMIT_NAME_RULE = "up to 100 letters, digits, dots, underscores and hyphens, beginning with a letter or a digit"

OUTBOX_ID = "logmq-outbox-id"
"""The header by which a relay recognises a job. The deduplication id may be the user's, and shared with other jobs."""
COPIED = "logmq-copied"
"""Marks the copy of a stored message that has an unknown job header, so that a broker accepts the copy."""

_DEAD_LETTER = "__dlq.errors.topic"
"""Every dead letter has this header. Its deduplication id is that of its job, which several groups may have failed."""
_KEPT_BY_LETTERS = frozenset({DUE, DELAY, PRIORITY})
"""A dead letter has no conditions and no deduplication id, whatever its job had."""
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
_LIMIT_NAME = re.compile(rb"[A-Za-z0-9][A-Za-z0-9._-]{0,99}")
_COUNT_VALUE = re.compile(rb"[0-9]{1,5}")
_RATE_VALUE = re.compile(rb"[0-9]{1,20}(\.[0-9]{1,30})?([eE][+-]?[0-9]{1,3})?")
_ARRIVAL_VALUE = re.compile(rb"([0-9]{1,15}),(-?[0-9]{1,19})")
_UUID_SHAPE = b"00000000-0000-0000-0000-000000000000,"
_STORED_ROOT = re.compile(rb"\x1c%s(?:\x48|\x92\x01)([0-9a-f-]{36})" % TREE.encode())
"""The header in a record: the length of its name, its name, the length of one uuid or of two, and the first uuid."""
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


class TreeMember(NamedTuple):
    """The value of the header `TREE`: the uuids of a tree's root, and of the job that has enqueued the member."""

    root: str
    enqueued_by: str | None = None

    def header(self) -> tuple[str, bytes]:
        """The header with this value."""
        return TREE, ",".join(filter(None, self)).encode()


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
    limit: str | None = None
    limit_key: bytes = b""
    limit_places: int | None = None
    limit_rate: float | None = None
    tree: TreeMember | None = None

    @property
    def involve_other_jobs(self) -> bool:
        """Whether there is more to them than a time."""
        return bool(self.after or self.unique or self.exclusive or self.limit)

    def parents(self) -> list[str]:
        """The uuids of the jobs that it runs after."""
        return self.after.decode().split(",") if self.after else []


NO_CONDITIONS = Conditions()


class _Delivery(NamedTuple):
    """What a queue needs to know about a job before it looks at the job's conditions."""

    due_ms: int | None = None
    delay_ms: int | None = None
    debounce_ms: int | None = None
    dedup_id: bytes | None = None
    priority: int = 0


class HeaderRule(NamedTuple):
    """A row of `RULES`: all that the clients and the broker need to know about one job header."""

    field: str = ""
    """The field of `Conditions` or of `_Delivery` that gets the header's value, if any."""
    parse: Callable[[str, bytes], Any] | None = None
    """Returns the field's value for the header's name and value. Raises: InvalidJobHeader."""
    needs: str = ""
    """Another header, without which this header is an error."""
    is_ignored_alone: bool = False
    """Whether this header is ignored instead, if the header that it needs is missing."""
    conflicts_with: str = ""
    """Another header, with which this header is an error."""
    may_repeat: bool = False
    """Whether the last of several such headers counts. Otherwise a second one is an error."""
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


def roots_in(body: bytes) -> list[bytes]:
    """For each member of a tree among uncompressed records, the uuid of its root. No record is decoded.

    A value that looks like a header counts, too.
    """
    return _STORED_ROOT.findall(body)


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
            priorities.add(_parse_priority(PRIORITY, header[len(_PRIORITY_NAME) + 1 :]))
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
        priorities = {header: _parse_priority(PRIORITY, header[len(_PRIORITY_NAME) + 2 :]) for header in set(headers)}
    except InvalidJobHeader:
        return None

    header_ends = list(accumulate(map(len, parts)))[1::2]
    by_end = dict(zip(header_ends, map(priorities.__getitem__, headers), strict=True))
    found = list(map(by_end.pop, record_ends, repeat(0)))
    return None if by_end else found


def read_job_headers(
    headers: Collection[tuple[str, bytes | None]], sent_ms: int
) -> tuple[int | None, bytes | None, int]:
    """A record's due time, deduplication id and priority. A delay counts from `sent_ms`. Raises: InvalidJobHeader."""
    values = _values_of(headers, _DELIVERY_RULES)
    if not values:
        return None, None, 0

    delivery = _Delivery(**_fields_of(values, _DELIVERY_RULES))
    due_ms = delivery.due_ms
    delay_ms = delivery.debounce_ms if delivery.delay_ms is None else delivery.delay_ms
    if due_ms is None and delay_ms is not None:
        due_ms = sent_ms + delay_ms
    return due_ms, delivery.dedup_id, delivery.priority


def _values_of(headers: Collection[tuple[str, bytes | None]], rules: Mapping[str, HeaderRule]) -> dict[str, bytes]:
    """The values of the headers that have these rules, by name. Raises: InvalidJobHeader, if a header is repeated."""
    values: dict[str, bytes] = {}
    repeated = []
    for name, value in headers:
        if name == _DEAD_LETTER:
            return {name: value or b"" for name, value in headers if name in rules and name in _KEPT_BY_LETTERS}
        if name in rules:
            if name in values and not rules[name].may_repeat:
                repeated.append((name, value))
            values[name] = value or b""
    for name, value in repeated:
        raise InvalidJobHeader(name, value, "the message already has this header")
    return values


def _fields_of(values: Mapping[str, bytes], rules: Mapping[str, HeaderRule]) -> dict[str, Any]:
    """Parse the values of headers, and return them by their fields. Raises: InvalidJobHeader."""
    fields = {}
    for name, value in values.items():
        rule = rules[name]
        if rule.conflicts_with in values:
            raise InvalidJobHeader(name, value, f"the message already has the header {rule.conflicts_with}")
        if not rule.needs or rule.needs in values or rule.needs not in rules:
            assert rule.parse is not None
            fields[rule.field] = rule.parse(name, value)
        elif not rule.is_ignored_alone:
            raise InvalidJobHeader(name, value, f"the message also needs the header {rule.needs}")
    return fields


def counts_from_arrival(headers: Headers) -> bool:
    """Whether a record has a delay, or has no due time and is debounced or expires after a duration."""
    values = dict(headers)
    has_duration = DEBOUNCE in values or _is_duration(values.get(EXPIRES) or b"")
    return DELAY in values or (has_duration and DUE not in values and _DEAD_LETTER not in values)


def read_arrival(headers: Headers, timestamp_ms: int) -> int | None:
    """When the record with this timestamp has reached a broker, if its headers say so."""
    match = _ARRIVAL_VALUE.fullmatch(dict(headers).get(ARRIVED) or b"")
    return int(match[1]) if match and int(match[2]) == timestamp_ms else None


def read_conditions(headers: Collection[tuple[str, bytes | None]], due_ms: int) -> Conditions:
    """A record's conditions. A dead letter has none, whatever its job had. Raises: InvalidJobHeader."""
    values = _values_of(headers, _CONDITION_RULES)
    if not values:
        return NO_CONDITIONS

    fields = _fields_of(values, _CONDITION_RULES)
    if LIMIT in values and LIMIT_PLACES not in values and LIMIT_RATE not in values:
        raise InvalidJobHeader(LIMIT, values[LIMIT], f"the message also needs {LIMIT_PLACES} or {LIMIT_RATE}")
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


def with_places(headers: Headers, places: int) -> Headers:
    """The headers of a job with another number of places in its limit. A job with an exclusive key stays exclusive."""
    values = dict(headers)
    if LIMIT in values:
        name = LIMIT_PLACES
    elif int(values.get(MAX_PER_KEY) or 1) > 1:
        name = MAX_PER_KEY
    else:
        return headers
    return ((name, b"%d" % places), *[header for header in headers if header[0] != name])


def is_limit_name(name: str) -> bool:
    """Whether a limit can have this name."""
    return _LIMIT_NAME.fullmatch(name.encode(errors="replace")) is not None


def _parse_limit_name(name: str, value: bytes) -> str:
    if not _LIMIT_NAME.fullmatch(value):
        raise InvalidJobHeader(name, value, f"expected {LIMIT_NAME_RULE}")
    return value.decode()


def _parse_key(name: str, value: bytes | None) -> bytes:
    if not value or len(value) > JOB_DEDUP_ID_SIZE_MAX:
        raise InvalidJobHeader(name, value, f"expected 1 to {JOB_DEDUP_ID_SIZE_MAX} bytes")
    return value


def _parse_places(name: str, value: bytes) -> int:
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
    if not options <= {"unique", "exclusive", "limit", "debounce", "merging"}:
        raise InvalidJobHeader(name, value, "expected unique, exclusive, limit, debounce or merging, with commas")
    return options


def _parse_uuids(name: str, value: bytes) -> bytes:
    count = len(value) // len(_UUID_SHAPE) + 1
    if count > JOB_PARENTS_MAX:
        raise InvalidJobHeader(name, value, f"a job can run after at most {JOB_PARENTS_MAX} others")
    if value.translate(_DIGITS_AS_ZEROS) + b"," != _UUID_SHAPE * count:
        raise InvalidJobHeader(name, value, "expected the uuids of jobs in lower case, separated by commas")
    return value


def parse_member(name: str, value: bytes) -> TreeMember:
    """Read the value of the header `TREE`. Raises: InvalidJobHeader."""
    if value.translate(_DIGITS_AS_ZEROS) + b"," not in {_UUID_SHAPE, 2 * _UUID_SHAPE}:
        raise InvalidJobHeader(name, value, "expected the uuid of a root job in lower case")
    return TreeMember(*value.decode().split(","))


def _is_duration(value: bytes) -> bool:
    return value[-1:].islower() and b":" not in value


def _parse_expiry(name: str, value: bytes) -> int:
    return _parse_duration(name, value) if _is_duration(value) else _parse_time(name, value)


def _parse_priority(name: str, value: bytes) -> int:
    if _PRIORITY_VALUE.fullmatch(value) and abs(priority := int(value)) <= JOB_PRIORITY_MAX:
        return priority
    raise InvalidJobHeader(name, value, f"expected a whole number from {-JOB_PRIORITY_MAX} to {JOB_PRIORITY_MAX}")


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
    DUE: HeaderRule("due_ms", _parse_time),
    DELAY: HeaderRule("delay_ms", _parse_duration, conflicts_with=DUE),
    DEDUP_ID: HeaderRule("dedup_id", _parse_key, may_repeat=True),
    PRIORITY: HeaderRule("priority", _parse_priority, is_copied=True),
    ARRIVED: HeaderRule(),
    AFTER: HeaderRule("after", _parse_uuids),
    EVEN_IF_FAILED: HeaderRule("even_if_failed", _parse_flag),
    UNIQUE: HeaderRule("unique", _parse_key, is_key=True, is_computed=True),
    EXCLUSIVE: HeaderRule("exclusive", _parse_key, is_copied=True, is_key=True, is_computed=True),
    LINE: HeaderRule(
        "line", _parse_key, needs=EXCLUSIVE, is_ignored_alone=True, is_copied=True, is_key=True, is_computed=True
    ),
    EXPIRES: HeaderRule("expires_ms", _parse_expiry),
    LIMIT: HeaderRule("limit", _parse_limit_name, is_copied=True, is_computed=True),
    LIMIT_KEY: HeaderRule("limit_key", _parse_key, needs=LIMIT, is_copied=True, is_key=True, is_computed=True),
    LIMIT_PLACES: HeaderRule("limit_places", _parse_places, needs=LIMIT, is_copied=True, is_computed=True),
    LIMIT_RATE: HeaderRule("limit_rate", _parse_rate, needs=LIMIT, is_copied=True, is_computed=True),
    MAX_PER_KEY: HeaderRule(
        "max_per_key", _parse_places, needs=EXCLUSIVE, conflicts_with=LIMIT, is_copied=True, is_computed=True
    ),
    RATE_PER_KEY: HeaderRule(
        "rate_per_key", _parse_rate, needs=EXCLUSIVE, conflicts_with=LIMIT, is_copied=True, is_computed=True
    ),
    DEBOUNCE: HeaderRule("debounce_ms", _parse_duration, needs=UNIQUE, is_computed=True),
    MAX_DEBOUNCE: HeaderRule("max_debounce_ms", _parse_duration, needs=DEBOUNCE, is_computed=True),
    TREE: HeaderRule("tree", parse_member),
    WITHOUT: HeaderRule("without", _parse_without, is_copied=True),
}
"""Every job header."""

_DELIVERY_RULES = {name: rule for name, rule in RULES.items() if rule.field in _Delivery._fields}
_CONDITION_RULES = {name: rule for name, rule in RULES.items() if rule.field in Conditions._fields}
