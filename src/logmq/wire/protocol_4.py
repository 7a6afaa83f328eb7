"""What the clients of protocol 4 need. This module goes when the protocol number rises again (decision 46)."""

from msgspec import Raw
from msgspec.structs import replace

from logmq.wire.changed_results import stored_result
from logmq.wire.http.queues import JobAnswer


def with_marked_result(job: JobAnswer) -> JobAnswer:
    """The answer with the result's problem as white space after the result, where the commands of 0.15 look for it."""
    if job.result_problem is None:
        return job
    return replace(job, result=Raw(stored_result(bytes(job.result), job.result_problem)))
