"""The bodies of TakeJobs and AcknowledgeJobs, the requests with which the Python API works on queues.

Kafka's share requests have no field for a delay, a reason or a lock time, and need a membership with heartbeats. These
two use Kafka's framing, login and request header (without tagged fields), and have a MessagePack array as their body.
New fields go at the end, with a default. Any broker of a cluster answers them, but only the group's coordinator
lets a worker wait; the others name it in their response.

TakeJobs is a long poll. It ends early, with an ordinary response, as soon as another request follows on its connection.
So a worker can stop waiting without losing jobs that were already on their way to it.
"""

from __future__ import annotations

from msgspec import Struct

from logmq.wire.failures import EncodedError
from logmq.wire.jobs import Ack, Taken, TakeRequest

TAKE_JOBS = 10_000
ACKNOWLEDGE_JOBS = 10_001
"""The API keys, far above Kafka's own."""


class JobsRequest(Struct, frozen=True, array_like=True):
    """TakeJobs has only `take`. AcknowledgeJobs has `acks`, and may also take the next jobs if they are ready."""

    group: str
    acks: list[Ack]
    take: TakeRequest | None
    keeps_locks: bool = False
    """Whether the broker is to renew the locks that this request takes or extends, while the connection is open and the
    worker is silent (`protocols/kafka/kept_locks.py`). The worker must then name the lock time in each extension, and
    close the connection if it gives up a job without acknowledging it."""
    keep_ms: int | None = None
    """For how long at most the broker does so for the locks that this request takes: the time limit of the jobs."""


class JobsResponse(Struct, array_like=True):
    """The response to both. With an `error`, the request as a whole has failed."""

    error: EncodedError | None = None
    refusals: list[EncodedError | None] = []
    """For each acknowledgement, why it was refused."""
    taken: list[Taken] = []
    coordinator: tuple[str, int] | None = None
    """The host and port of the broker that has the group's queues, if that is another one."""
