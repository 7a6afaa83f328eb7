"""The broker's counters: plain numbers on slotted objects, read on request (`GET /metrics`).

The code that does the work increments them in place, which costs some 30 ns (150 for a histogram). There are no locks,
because each number has one writer at a time:

    the committer       `StorageMetrics`, except reads: the commit thread, or the event loop while that thread is idle
    the event loop      everything else

A reader on the loop may see a commit half counted. Counters never decrease.

What follows from the broker's state (sizes, offsets, members) is not counted here.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence, Sized
from itertools import accumulate

from logmq.diagnostics.problems import Problems

COMMIT_BUCKETS_S = (
    *(0.000_05, 0.000_1, 0.000_2, 0.000_5, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05),
    *(0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0),
)  # fmt: skip
"""A sync takes 0.15 ms on a good disk, 2 to 10 ms in a cloud or on a spinning disk, and seconds when the disk stalls:
the bounds double, roughly, over that whole range, so that a quantile is never off by more than that factor."""

REQUEST_BUCKETS_S = (0.000_5, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 5.0, 30.0)
"""A request that waits for a sync takes a little longer than the sync. One that waits for records or for the members of
a group takes as long as its client allows, usually 0.5 and 30 s."""


class Histogram:
    """How many values fell into each bucket, and their sum."""

    __slots__ = ("bounds", "counts", "sum")

    def __init__(self, bounds: Sequence[float]) -> None:
        """`bounds` are the buckets' inclusive upper bounds, ascending; a last bucket counts everything above."""
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.sum = 0.0

    def observe(self, value: float) -> None:
        """Count a value."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.sum += value

    @property
    def count(self) -> int:
        """How many values there were."""
        return sum(self.counts)

    def cumulative(self) -> Iterator[tuple[float, int]]:
        """Each bucket's upper bound, and how many values did not exceed it; infinity comes last."""
        return zip((*self.bounds, float("inf")), accumulate(self.counts), strict=True)


class StorageMetrics:
    """Counters of a store since its start."""

    __slots__ = (
        "appends", "catch_up_wait_seconds", "checkpoints", "cold_reads", "commit_seconds", "commits", "inline_bytes",
        "problems", "read_bytes", "reads", "records", "span_bytes", "sync_seconds",
    )  # fmt: skip

    def __init__(self, problems: Problems | None = None) -> None:
        self.commits = 0
        self.appends = 0
        """One for each partition in a request."""
        self.records = 0
        self.inline_bytes = 0
        """Bytes of records that went through the journal."""
        self.span_bytes = 0
        """Bytes of records synced in their own file instead."""
        self.commit_seconds = Histogram(COMMIT_BUCKETS_S)
        """Time to write and, if every commit is synced, to sync."""
        self.sync_seconds = Histogram(COMMIT_BUCKETS_S)
        """Time of an fdatasync call, or of the slowest one if large spans are synced beside the journal."""
        self.checkpoints = 0
        self.reads = 0
        self.cold_reads = 0
        """Reads that waited for the disk in a thread."""
        self.catch_up_wait_seconds = 0.0
        """Time that reads have waited to give way to commits."""
        self.read_bytes = 0
        self.problems = Problems() if problems is None else problems
        """The lasting problems of the whole broker, whose parts can all reach the store."""

    @property
    def appended_bytes(self) -> int:
        """Bytes of records in commits."""
        return self.inline_bytes + self.span_bytes


class ClusterMetrics:
    """Counters of a broker on an object store since its start."""

    __slots__ = (
        "database_bytes", "downloaded_size", "etcd_is_full", "etcd_quota_bytes", "etcd_used_bytes", "lanes_begun",
        "lanes_given", "object_requests", "put_bytes", "put_retries", "put_seconds", "takeover_seconds",
        "transaction_seconds",
    )  # fmt: skip

    def __init__(
        self,
        object_requests: dict[str, int] | None = None,
        downloaded_size: Callable[[], int] = lambda: 0,
        database_bytes: int | None = None,
    ) -> None:
        self.put_seconds = Histogram(COMMIT_BUCKETS_S)
        """Time of the successful attempt to write an object."""
        self.transaction_seconds = Histogram(COMMIT_BUCKETS_S)
        self.downloaded_size = downloaded_size
        self.put_bytes = 0
        self.put_retries = 0
        """Objects written again, because the outcome of the first attempt was unknown."""
        self.takeover_seconds = 0.0
        """Time to read the lanes that it took over most recently."""
        self.lanes_begun = 0
        """Lanes taken over."""
        self.lanes_given = 0
        """Lanes handed over."""
        self.object_requests = {"put": 0, "get": 0, "list": 0} if object_requests is None else object_requests
        """Empty if the objects are in a database."""
        self.database_bytes = database_bytes
        """The size of the cluster in its database; None on etcd."""
        self.etcd_used_bytes = 0
        self.etcd_quota_bytes = 0
        self.etcd_is_full = False


class RequestMetrics:
    """The requests of one kind: a Kafka API, a text command, an HTTP route."""

    __slots__ = ("count", "errors", "seconds")

    def __init__(self) -> None:
        self.count = 0
        self.errors: dict[str, int] = {}
        """The number of errors by the protocol's error code. A request for several partitions can have several."""
        self.seconds = Histogram(REQUEST_BUCKETS_S)
        """Empty for the text protocol, whose requests arrive by the thousand in one chunk and are not timed."""

    def answered(self, seconds: float) -> None:
        """Count a request and its duration."""
        self.count += 1
        self.seconds.observe(seconds)

    def failed(self, code: str, count: int = 1) -> None:
        """Count errors with this code."""
        self.errors[code] = self.errors.get(code, 0) + count


class ProtocolMetrics(dict[str, RequestMetrics]):
    """A protocol's requests by kind. Kinds come from the protocol's own table, never from client input."""

    def __missing__(self, kind: str) -> RequestMetrics:
        return self.setdefault(kind, RequestMetrics())

    @property
    def count(self) -> int:
        """The number of requests of all kinds."""
        return sum([requests.count for requests in self.values()])

    @property
    def error_count(self) -> int:
        """The number of errors of all kinds."""
        return sum([sum(requests.errors.values()) for requests in self.values()])


class ConnectionMetrics:
    """Connections, open and refused."""

    __slots__ = ("accepted", "open", "refused", "refused_by_address")

    def __init__(self) -> None:
        self.open: dict[str, Sized] = {}
        """Open connections by protocol: the owners' own collections."""
        self.accepted = dict.fromkeys(("text", "kafka", "http"), 0)
        """The accepted connections by protocol, counted once that is known."""
        self.refused = 0
        """Refused because of connections_max."""
        self.refused_by_address = 0
        """Refused because of connections_per_address_max."""

    def accept(self, protocol: str) -> None:
        """Count a connection whose protocol has been detected."""
        self.accepted[protocol] += 1


class TlsMetrics:
    """The TLS mode, certificate expiry and handshakes."""

    __slots__ = ("certificate_expiry_s", "failures", "handshakes", "mode")

    def __init__(self) -> None:
        self.mode = "off"
        """`off`, `on` (optional for clients) or `require`."""
        self.certificate_expiry_s: float | None = None
        """When the first certificate of the chain expires, in seconds since 1970; None without TLS."""
        self.handshakes = 0
        """Successful handshakes."""
        self.failures = 0
        """Failed ones: garbage, silence, a missing or rejected certificate."""


class ThrottleMetrics:
    """How often clients had to wait for a quota, and for how long in all."""

    __slots__ = ("count", "seconds")

    def __init__(self) -> None:
        self.count = 0
        self.seconds = 0.0

    def throttled(self, seconds: float) -> None:
        """Count a request that adds so many seconds to its user's wait."""
        self.count += 1
        self.seconds += seconds


class QuotaMetrics:
    """Delays caused by quotas."""

    __slots__ = ("fetch", "produce")

    def __init__(self) -> None:
        self.produce = ThrottleMetrics()
        self.fetch = ThrottleMetrics()


class AuditMetrics:
    """Events reported to the audit log."""

    __slots__ = ("done", "refused", "summarised")

    def __init__(self) -> None:
        self.done = 0
        """Changes and logins."""
        self.refused = 0
        """Refusals, including those without their own line."""
        self.summarised = 0
        """Refusals without their own line, because there were too many."""


class LoginMetrics:
    """Logins by method: password, scram, token."""

    __slots__ = ("failures", "logins", "refused")

    def __init__(self) -> None:
        self.logins = dict.fromkeys(("password", "scram", "token"), 0)
        """Successful logins; over HTTP every request is one."""
        self.failures = dict.fromkeys(self.logins, 0)
        """Wrong passwords, unknown users, invalid tokens."""
        self.refused = 0
        """Logins that were not checked, because too many had failed or were waiting."""

    def succeeded(self, method: str) -> None:
        """Count a successful login."""
        self.logins[method] += 1

    def failed(self, method: str) -> None:
        """Count a failed login."""
        self.failures[method] += 1


class Metrics:
    """The counters of one broker. Those of logins, quotas and the audit log belong to `Security`."""

    __slots__ = ("connections", "http", "kafka", "storage", "text", "tls")

    def __init__(self, storage: StorageMetrics | None = None, tls: TlsMetrics | None = None) -> None:
        """`storage` are the counters of the broker's store, and `tls` those of its TLS context."""
        self.storage = storage or StorageMetrics()
        self.connections = ConnectionMetrics()
        self.tls = tls or TlsMetrics()
        self.text = ProtocolMetrics()
        """The text protocol's requests, by command."""
        self.kafka = ProtocolMetrics()
        """Kafka's requests, by API."""
        self.http = ProtocolMetrics()
        """HTTP requests, by method and route."""

    def protocols(self) -> dict[str, ProtocolMetrics]:
        """Requests by the name of the protocol."""
        return {"text": self.text, "kafka": self.kafka, "http": self.http}
