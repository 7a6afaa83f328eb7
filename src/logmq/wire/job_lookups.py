"""LookUpJob (10008), which finds the state of one job for a fraction of the processor time of HTTP.

It is framed and encoded like the requests in job_messages.py, and has no errors. The broker declines whatever it
cannot answer quickly, and the client then asks over HTTP.
"""

from msgspec import Struct

from logmq.wire.jobs import JobReport

LOOK_UP_JOB = 10_008
LOOKUP_TIME_MAX_S = 0.25
"""After this time the broker declines, since later requests on the connection wait for the answer."""


class JobLookup(Struct, frozen=True, array_like=True):
    """The job to look up."""

    group: str
    topic: str
    job: str
    """Its id, such as `0-17`, or its uuid."""
    in_any_queue: bool = False
    """Whether a uuid is also looked for in the other queues of the group that the client may read, as over HTTP."""


class JobLookupResponse(Struct, frozen=True, array_like=True):
    """The job; None if the broker declines."""

    job: JobReport | None
    topic: str | None = None
    """The topic of the job's queue, if the request has let the broker choose it."""
