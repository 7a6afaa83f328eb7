"""The exclusive key and the limit in a job's headers, as the hashes by which brokers and workers compare them.

An exclusive key belongs to the job's task. A limit belongs to the application, and its name tells it from other limits.
The hashes are stored, so the functions that make them must never change.
"""

import re
from functools import lru_cache
from hashlib import blake2b

from msgspec import Struct

from logmq.records.job_headers import Conditions

NO_KEY = 0
NO_MAXIMUM = 0
"""As the number of places: the limit has only a rate."""


class JobLimit(Struct, frozen=True, gc=False):
    """The limit that a job counts against, with the numbers that the job was given."""

    name: str
    key: int
    """The hash of the limit together with the job's key in it."""
    places: int
    rate: float | None
    """In jobs a second."""


class JobKeys(Struct, frozen=True, gc=False):
    """What a job needs before it can start, apart from its parents."""

    exclusive: int = NO_KEY
    limit: JobLimit | None = None


def keys_of(task: str | None, conditions: Conditions) -> JobKeys:
    """Return the exclusive key and the limit of a job of this task."""
    usual_key = conditions.exclusive if conditions.line is None else conditions.line
    exclusive = _hash_of_key(task, usual_key)
    if (name := conditions.limit) is None:
        return translate_short_form(task or "", exclusive, conditions.max_per_key, conditions.rate_per_key)

    key = short_hash(digest(b"limit %a %b" % (name, conditions.limit_key)))
    return JobKeys(exclusive, JobLimit(name, key, conditions.limit_places or NO_MAXIMUM, conditions.limit_rate))


def translate_short_form(task: str, key: int, max_per_key: int, rate_per_key: float | None) -> JobKeys:
    """Say what an exclusive key with `max_per_key` or `rate_per_key` means, in headers or in the state of release 0.14.

    A key that admits several jobs is no exclusive key, but the key of a limit that is named by the task. A key with
    only a rate is exclusive, and has such a limit besides.
    """
    if max_per_key > 1:
        return JobKeys(limit=JobLimit(task, key, max_per_key, rate_per_key))
    if rate_per_key is not None:
        return JobKeys(key, JobLimit(task, key, NO_MAXIMUM, rate_per_key))
    return JobKeys(key)


@lru_cache(maxsize=1_000)
def hash_of_name(limit_name: str) -> int:
    """The hash by which a queue's state names a limit."""
    return short_hash(digest(b"%a" % limit_name))


def shown_key(key: int) -> str:
    """The hash of a key as the tools show it."""
    return f"{key:016x}"


def read_key(shown: str) -> int:
    """The hash of a key, from the text that the tools show. Raises: ValueError."""
    if not re.fullmatch("[0-9a-f]{16}", shown):
        raise ValueError(f"a key must be given by its hash of 16 digits, as `logmq task keys` shows it, not {shown!r}")
    return int(shown, 16)


def _hash_of_key(task: str | None, key: bytes | None) -> int:
    """Hash an exclusive key together with the name of its task. Returns `NO_KEY` if there is no key."""
    return NO_KEY if key is None else short_hash(digest(b"%a %b" % (task, key)))


def digest(data: bytes) -> bytes:
    """Return a 16-byte hash of `data`."""
    return blake2b(data, digest_size=16).digest()


def short_hash(digest: bytes) -> int:
    """Shorten a digest to the 63 bits that a queue's state has room for. The result is never `NO_KEY`."""
    return int.from_bytes(digest[:8], "little") >> 1 or 1
