"""How a Django task waits for a worker with other code. See `api/task_queue/deployments.py`."""

from django.tasks.exceptions import InvalidTask
from msgspec.structs import replace

import logmq
from logmq.api.task_queue.deployments import next_delay_s, refuse
from logmq.django.backend import TaskBackend
from logmq.django.lookup import check_arguments, import_task
from logmq.django.messages import Call
from logmq.wire.job_refusals import waited_s_in


def leave_to_other_workers(backend: TaskBackend, job: logmq.Job[bytes], call: Call, instance: int) -> bool:
    """Put a task off if this worker's code cannot run it. Returns whether it did.

    Raises: TimedOut, after which it can be called again.
    """
    if call.waited_s is None:
        return False
    try:
        check_arguments(import_task(call.task), call)
    except InvalidTask as error:
        reason = str(error)
    else:
        return False

    store = backend._store
    waited_s = max(store.waited_s(call), waited_s_in(job.raw_headers))
    if (delay_s := next_delay_s(job, reason, waited_s, backend._options.deployment_wait_s)) is None:
        return False
    store.save_wait(replace(call, waited_s=waited_s + delay_s))
    refuse(job, reason, delay_s, instance, covers_shape=True)  # Django does not check values
    return True
