"""Answers what has become of a job: for its status, for those who wait for it, for its children, and for searches.

    a uuid ----> an id ----> its entry in the queue's state, and its last record ----> a `JobReport`

    states.py     makes the report from the queue's state and the last record, without I/O
    ends.py       finds the last record of a job, whether or not it has been moved to the results topic
    by_id.py      looks up one job of a queue, with its message
    by_uuid.py    looks up many jobs in all queues of a group, without their messages
    originals.py  keeps a duplicate known for as long as the job that does its work
    parents.py    follows parents that were duplicates to the jobs that do their work
    reasons.py    says why a job has not started, without I/O
    keys.py       reads the exclusive key and the limit of a job from its message

A job can end, or be retried, while a lookup reads. So a lookup makes its reports only after its last read, and reads
again for a job that has ended meanwhile.

A state of None means that a job is *finished*, and has left its queue. A job has *ended* if it is finished or failed. A
call of `queue.topic()` whose result is not used raises an error if the queue was closed during a wait.

An *end* (`StoredEnd`) is one message of the results topic. It has a job's `result`, or a `record` of how an attempt or
the job has ended, or both. It is *unmoved* while it is still in the queue's state, and *final* if no later end of its
job can replace it. `has_next_attempt` means that the same job has gone on after it, and `may_have_next_job` that a new
job with the same uuid may have followed, as Celery's retries do.

In a `JobReport`, `record` is the job's message, and `ended` is the record of its end. `served.queue` is the queue at
work, and `queue.cancelled` has the jobs that were cancelled lately.
"""
