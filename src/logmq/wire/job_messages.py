"""The bodies of TakeJobs, AcknowledgeJobs and StreamJobs, the requests with which the Python API works on queues.

Kafka's share requests have no field for a delay, a reason or a lock time, and need a membership with heartbeats. These
use Kafka's framing, login and request header (without tagged fields), and have a MessagePack array as their body.
Their version is the client's protocol number (protocol.py).
New fields go at the end, with a default. Any broker of a cluster answers them, but only the group's coordinator
lets a worker wait; the others name it in their response.

TakeJobs is a long poll. It ends early, with an ordinary response, as soon as another request follows on its connection.
So a worker can stop waiting without losing jobs that were already on their way to it.
With `cancellations` in place of `take`, it waits until one of the worker's running jobs is cancelled.
With `report`, it only delivers that, and is answered at once.

StreamJobs registers a worker once, and the broker then sends it jobs unasked, as responses with the correlation id -1:

    worker                                          broker
    take: topics, count_max 2      ---->
                                   <----            response: the jobs that are ready, here none
                                   <----            delivery: job A
                                   <----            delivery: job B
    acks: A is done, limit 3       ---->
                                   <----            response, once that is durable
                                   <----            delivery: job C

The `limit` counts all jobs since the start, so it stays right while deliveries are on their way. After the response to
a lower one, no job beyond it follows. Requests may overlap. The first response and each delivery take the next id from
`take.id` on, so a worker that loses its connection knows which ids it has missed.

A batch counts as one job, since it takes one slot.

A request with `prefetch` also allows one delivery beyond the limit, of jobs that are ready when its outcomes are
durable.

For as long as its stream lasts, a worker counts as serving its queues, whether or not it has credit.

In a cluster, job C is locked in the commit that stores the outcome of A, and follows the response at once.

A delivery without jobs ends the stream, as does any error. That happens if no request comes for `take.wait_ms`.
A worker that does not follow a delivery with a request within `follow_up_ms` gets no more jobs until it does.
The same holds once the broker has stopped renewing a lock of the silent worker.
"""

from typing import Annotated

from msgspec import Meta, Struct

from logmq.limits import HTTP_READ_TIME_MAX_MS, JOBS_TAKEN_MAX
from logmq.wire.failures import EncodedError
from logmq.wire.jobs import Ack, Cancellations, Prefetch, RunReport, Taken, TakeRequest, WorkerProblem

TAKE_JOBS = 10_000
ACKNOWLEDGE_JOBS = 10_001
STREAM_JOBS = 10_003
"""The API keys, far above Kafka's own."""

DELIVERY = -1
"""The correlation id of what a stream sends unasked."""
END_OF_STREAM = -1
"""The `limit` with which a worker ends its stream."""


class TimeLimit(Struct, frozen=True, array_like=True):
    """The `keep_ms` of one job that is about to start, if it is shorter than that of the request."""

    topic: str
    partition: int
    token: int
    offset: int
    keep_ms: int
    is_batch: bool = False
    """Whether it applies to the other jobs of the lock too."""


class CancellationQuery(Struct, frozen=True, array_like=True):
    """Asks for the cancelled jobs that a worker holds, as soon as their `version` is another one."""

    worker: str
    version: int
    wait_ms: Annotated[int, Meta(ge=0, le=HTTP_READ_TIME_MAX_MS)]


class JobsRequest(Struct, frozen=True, array_like=True):
    """TakeJobs has no `acks`. AcknowledgeJobs has `acks`, and may also take the next jobs if they are ready."""

    group: str
    acks: list[Ack]
    take: TakeRequest | None
    keeps_locks: bool = False
    """Whether the broker is to renew the locks that this request takes or extends, while the connection is open and the
    worker is silent (`protocols/kafka/kept_locks.py`). The worker must then name the lock time in each extension, and
    close the connection if it gives up a job without acknowledging it."""
    keep_ms: int | None = None
    """For how long at most the broker does so for the locks that this request takes: the time limit of the jobs."""
    limit: int = 0
    is_urgent: bool = False
    """Whether acknowledgements must not wait to share a commit. Like `limit`, for StreamJobs without `take`."""
    follow_up_ms: int = 0
    """For StreamJobs with `take`: how soon a request follows each delivery that leaves credit. 0 promises nothing."""
    time_limits: Annotated[list[TimeLimit], Meta(max_length=JOBS_TAKEN_MAX)] = []
    """For TakeJobs and StreamJobs without `take` and `acks`, or beside saves; from the user who holds the jobs."""
    cancellations: CancellationQuery | None = None
    """For TakeJobs without `take`."""
    report: RunReport | None = None
    """For TakeJobs without `take` and `cancellations`."""
    prefetch: Prefetch | None = None
    prefetch_from: int = 0
    """The `limit` at which the count of `prefetch` begins. Both are for StreamJobs without `take`."""
    problem: WorkerProblem = ""
    """For StreamJobs without `take`: why the worker can run no job at all. It holds until the next request."""


class JobsResponse(Struct, array_like=True):
    """A response or a delivery. With an `error`, the request as a whole has failed."""

    error: EncodedError | None = None
    refusals: list[EncodedError | None] = []
    """For each acknowledgement, why it was refused. After a `RetriableError` the worker sends it again."""
    taken: list[Taken] = []
    coordinator: tuple[str, int] | None = None
    """The host and port of the broker that has the group's queues, if that is another one."""
    cancellations: Cancellations | None = None
    """None if the broker is not the group's coordinator."""
    wants_outcomes_early: bool = False
    """In a stream's first response: outcomes that wait for the answer to earlier ones would miss a long commit."""
    has_missed_turn: bool = False
    """In the response to a lower `limit`: it left no credit for the jobs that the broker was about to send."""
    unknown_tasks: tuple[tuple[str, str], ...] = ()
    """For a stream or an empty take: topics, each with a task whose jobs wait there as no running worker has it."""
