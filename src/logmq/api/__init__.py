"""The Python API: `logmq.Client`, `logmq.AsyncClient`, and the same calls of `logmq.Broker`.

All three are thin layers over one asyncio implementation, `ClientSession`. `AsyncClient` runs it on the program's event
loop; `Client` and `Broker` run it on a thread. docs/adr/0012-one-python-api.md has the reasons.

    log.py, blocking.py             the public classes that block
    asynchronous.py                 their twins for asyncio
    blocking_jobs.py                the public classes for work queues; asynchronous_jobs.py has their twins
    handles.py, job_handles.py      what both do in the caller's thread or task
    runner.py                       the thread of the blocking classes
    process.py                      the exit of multiprocessing's children
    session.py                      what a client has open
    transactions.py, admin.py       transactions; topics, groups and key lookup
    workers.py, worker.py           taking and acknowledging jobs; locks.py renews their locks
    queue_admin.py                  counting, listing, retrying and cancelling jobs
    group_feed.py, feed.py          reading, with and without a group
    buffer.py, sender.py            writing; routing.py chooses partitions
    settings.py, positions.py       arguments; values.py has those of messages, timeouts.py those of deadlines
    record.py, job_reports.py       results
    tasks.py                        background tasks
    kafka/                          the wire protocol
"""
