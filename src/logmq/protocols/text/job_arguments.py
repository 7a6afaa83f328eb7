"""Parsing the commands for queues, which have options and may end with free text. Pure functions on bytes.

    RETRY mailers emails 0-17-5f3a9c01d2 delay=10s -- the server is busy
          `-------- required words ----' `options'    `------ text ----'

Each parser takes the command's usage, for its errors, and the rest of the line after the command's name.
"""

from collections.abc import Collection, Sequence
from functools import lru_cache
from urllib.parse import unquote_to_bytes

from logmq.config.quantities import parse_duration
from logmq.limits import JOB_LOCK_MAX_MS, JOBS_TAKEN_MAX
from logmq.protocols.text.arguments import parse_group, parse_length, parse_number, parse_partition, parse_topic
from logmq.protocols.text.errors import BadCount, BadDuration, CommandError, MissingArgument, UnexpectedArgument, show
from logmq.protocols.text.requests import AnnouncedWrite, Cancel, Done, Extend, Reject, Retry, Send, Take
from logmq.records.job_headers import DEDUP_ID, DELAY, DUE, PRIORITY

CACHED_LINE_COUNT = 1024
"""A worker sends the same TAKE, and the same start of a DONE, for every job."""
_QUEUE = ("<group>", "<topic>")
_RECEIPT = (*_QUEUE, "<receipt>")
_HEADERS = {b"delay": DELAY, b"due": DUE, b"dedup": DEDUP_ID, b"priority": PRIORITY}


@lru_cache(CACHED_LINE_COUNT)
def parse_take(usage: str, rest: bytes) -> Take:
    """Parse the arguments of TAKE: a group, a topic and options. Raises: LogMQError."""
    words, options = _split(usage, rest, _QUEUE, {b"count", b"wait", b"lock", b"worker", b"encoding"})
    count = None if b"count" not in options else parse_number(options[b"count"]) or 0
    if count is not None and not 1 <= count <= JOBS_TAKEN_MAX:
        raise BadCount(options[b"count"], JOBS_TAKEN_MAX, lowest=1)
    wait_ms = _duration(options.get(b"wait")) or 0
    if wait_ms > JOB_LOCK_MAX_MS:
        raise CommandError(f"wait={options[b'wait'].decode()} is longer than the limit of {JOB_LOCK_MAX_MS} ms")
    if options.get(b"encoding", b"base64") != b"base64":
        raise CommandError(f"{show(options[b'encoding'])} is not an encoding: use base64, or leave the option out")
    worker = _text(unquote_to_bytes(options.get(b"worker", b"")))
    return Take(*parse_queue(*words), count, wait_ms, _duration(options.get(b"lock")), worker, b"encoding" in options)


def parse_done(usage: str, rest: bytes) -> Done:
    """Parse the arguments of DONE: a group, a topic and a receipt. Raises: LogMQError."""
    words = rest.split()
    if len(words) != len(_RECEIPT):
        _split(usage, rest, _RECEIPT, ())
    group, topic = parse_queue(words[0], words[1])
    return Done(group, topic, _text(words[2]))


def parse_retry(usage: str, rest: bytes) -> Retry:
    """Parse the arguments of RETRY: a group, a topic, a receipt, and any delay and reason. Raises: LogMQError."""
    head, reason = _cut_text(rest)
    (group, topic, receipt), options = _split(usage, head, _RECEIPT, {b"delay"})
    return Retry(*parse_queue(group, topic), _text(receipt), _duration(options.get(b"delay")), _text(reason or b""))


def parse_reject(usage: str, rest: bytes) -> Reject:
    """Parse the arguments of REJECT: a group, a topic, a receipt, and any reason. Raises: LogMQError."""
    head, reason = _cut_text(rest)
    (group, topic, receipt), _ = _split(usage, head, _RECEIPT, ())
    return Reject(*parse_queue(group, topic), _text(receipt), _text(reason or b""))


def parse_extend(usage: str, rest: bytes) -> Extend:
    """Parse the arguments of EXTEND: a group, a topic, a receipt, and any time for the lock. Raises: LogMQError."""
    (group, topic, receipt), options = _split(usage, rest, _RECEIPT, {b"lock"})
    return Extend(*parse_queue(group, topic), _text(receipt), _duration(options.get(b"lock")))


def parse_cancel(usage: str, rest: bytes) -> Cancel:
    """Parse the arguments of CANCEL: a group, a topic and the id of a job. Raises: LogMQError."""
    (group, topic, job), _ = _split(usage, rest, (*_QUEUE, "<job>"), ())
    return Cancel(*parse_queue(group, topic), _text(job))


def parse_send(usage: str, rest: bytes) -> Send | AnnouncedWrite:
    """Parse the arguments of SEND, whose message follows `--` or is announced by `length=`. Raises: LogMQError."""
    head, message = _cut_text(rest)
    lengths = [word.removeprefix(b"length=") for word in head.split() if word.startswith(b"length=")]
    if not lengths:
        if message is None:
            raise MissingArgument("-- <message>" if head.strip() else "<topic>", usage)
        return _send(usage, head, message)
    length = parse_length(lengths[0])
    if message is not None:
        raise UnexpectedArgument(b"--", usage)
    return AnnouncedWrite(_send(usage, head, b""), length)


def _send(usage: str, head: bytes, message: bytes) -> Send:
    (target,), options = _split(usage, head, ("<topic>",), {*_HEADERS, b"key", b"length"})
    topic, index = parse_partition(target)
    _duration(options.get(b"delay"))
    values = {name: unquote_to_bytes(value) for name, value in options.items()}
    headers = tuple([(header, values[name]) for name, header in _HEADERS.items() if name in values])
    return Send(topic, index if b"/" in target else None, values.get(b"key"), headers, message)


def _cut_text(rest: bytes) -> tuple[bytes, bytes | None]:
    """The line before the word `--`, and everything after it; None if there is no such word."""
    head, separator, text = rest.partition(b" -- ")
    if separator:
        return head, text
    return (rest[:-3], b"") if rest.endswith(b" --") else (rest, None)


def _split(
    usage: str, line: bytes, required: Sequence[str], names: Collection[bytes]
) -> tuple[list[bytes], dict[bytes, bytes]]:
    """The required words, and the `name=value` options after them. Raises: MissingArgument, UnexpectedArgument."""
    words = line.split()
    if len(words) < len(required):
        raise MissingArgument(required[len(words)], usage)
    options: dict[bytes, bytes] = {}
    for word in words[len(required) :]:
        name, _, value = word.partition(b"=")
        if name not in names or name in options:
            raise UnexpectedArgument(word, usage)
        if not value:
            raise MissingArgument(f"the value of {name.decode()}", usage)
        options[name] = value
    return words[: len(required)], options


@lru_cache(CACHED_LINE_COUNT)
def parse_queue(group: bytes, topic: bytes) -> tuple[str, str]:
    """Check and decode the group and the topic that name a queue. Raises: InvalidGroupName, InvalidTopicName."""
    return parse_group(group), parse_topic(topic)


def _duration(word: bytes | None) -> int | None:
    """A duration with a unit, in milliseconds. Raises: BadDuration."""
    if word is None:
        return None
    try:
        if word == b"0" or (word[:1].isdigit() and word[-1:].isalpha()):
            return parse_duration(word.decode())
    except ValueError:
        pass
    raise BadDuration(word)


def _text(word: bytes) -> str:
    return word.decode("utf-8", "backslashreplace")
