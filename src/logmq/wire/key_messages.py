"""The bodies of two requests for keys. They are framed and encoded like those in job_messages.py, and have no errors.

LookUpKey finds the newest record of a key for less than half the processor time of HTTP. The broker declines whatever
it cannot answer quickly from the index of a compacted topic, and the client then asks over HTTP. It can also wait
a moment for the key to get a value, which is cheaper than a watch. And it can bring along the records of the keys
that the client will ask for next. Those are optional, so a client never depends on them.

WatchKeys is a long poll for news of the keys that the connection watches. A request names only the watches that begin
and end, and ends the wait of the request before it. `broker/consuming/key_watcher.py` says what a watch reports.
A watch may also be for a job. It then reports once, when the job is finished or dead, and ends with that.
"""

from typing import Annotated

from msgspec import Meta, Struct

from logmq.limits import HTTP_READ_TIME_MAX_MS, WATCH_CHANGES_MAX
from logmq.records.records import BatchRecord
from logmq.wire.jobs import JobReport

LOOK_UP_KEY = 10_002
WATCH_KEYS = 10_004

NEXT_KEYS_MAX = 100
"""The further keys in one lookup: a few milliseconds of work."""


class KeyRequest(Struct, frozen=True, array_like=True):
    """The key to look up."""

    topic: str
    key: bytes
    wait_ms: Annotated[int, Meta(ge=0)] = 0
    """How long the broker may wait for the key to get a value, before it declines."""
    next_keys: Annotated[list[bytes], Meta(max_length=NEXT_KEYS_MAX)] = []
    """Keys to look up too, if `key` has a value."""


class KeyResponse(Struct, frozen=True, array_like=True):
    """The newest record of the key, if it has any."""

    is_declined: bool = False
    partition: int = 0
    record: BatchRecord | None = None
    next_records: list[tuple[int, BatchRecord]] = []
    """The partitions and newest records of some of the first `next_keys`, all with values."""


class NewWatch(Struct, frozen=True, array_like=True):
    """A key to watch, and the id by which both sides refer to the watch."""

    id: int
    topic: str
    key: bytes
    is_follower: bool = False
    """Whether its news need no records, and may come a little later."""
    wants_runs: bool = False
    """Whether a follower takes a `KeyRun` in place of such news."""


class NewJobWatch(Struct, frozen=True, array_like=True):
    """A job to watch. Its id is from the same series as those of the watches for keys."""

    id: int
    group: str
    topic: str
    partition: Annotated[int, Meta(ge=0)]
    offset: Annotated[int, Meta(ge=0)]


class WatchRequest(Struct, frozen=True, array_like=True):
    """The watches to open and to close, and how long to wait for news."""

    opened: Annotated[list[NewWatch], Meta(max_length=WATCH_CHANGES_MAX)]
    closed: Annotated[list[int], Meta(max_length=WATCH_CHANGES_MAX)]
    wait_ms: Annotated[int, Meta(ge=0, le=HTTP_READ_TIME_MAX_MS)]
    opened_jobs: Annotated[list[NewJobWatch], Meta(max_length=WATCH_CHANGES_MAX)] = []


class KeyNews(Struct, frozen=True, array_like=True):
    """A record of a watched key, or that the key has none."""

    id: int
    partition: int = 0
    record: BatchRecord | None = None


class KeyRun(Struct, frozen=True, array_like=True):
    """The next records of a followed key. The runs of a watch leave out nothing since its last `KeyNews`."""

    id: int
    partition: int
    records: list[BatchRecord]
    size: int
    """About how much memory the records take."""


class JobNews(Struct, frozen=True, array_like=True):
    """A watched job that is finished or dead."""

    id: int
    job: JobReport


class WatchResponse(Struct, frozen=True, array_like=True):
    """The news in the order of the log, and the watches that the broker has dropped or refused."""

    news: list[KeyNews]
    dropped: list[int]
    ended_jobs: list[JobNews] = []
    runs: list[KeyRun] = []
