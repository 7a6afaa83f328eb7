"""The client's side of a work queue: takes jobs from the broker, keeps their locks, and reports their outcomes.

This is `Job`, `Queue` and `topic.jobs(...)`. It never calls the program's code for a job: the program's own loop does,
or `worker/`. A *worker* here is one party that takes jobs, as the broker sees it.

blocking.py        the public classes of `Client` and `Broker`
asynchronous.py    those of `AsyncClient`
handles.py         what both have in common
blocking_waits.py  ends the wait of an async job that blocks its event loop
observing.py       calls the hooks of hooks.py and sentry.py
snoozing.py        the exception that puts a job off
batch_reports.py   limits how often failed batches are reported
reasons.py         the text that says why an attempt has failed

workers.py         the workers of one session
worker.py          takes jobs and sends their outcomes, on the event loop
direct.py          the first attempt at that, on the caller's own thread
topics.py          creates its topics
locks.py           renews locks
bookmarks.py       saves bookmarks
progress.py        reports progress
cancellations.py   learns which jobs were cancelled
worker_state.py    what a worker knows about its jobs, without I/O
attempt.py         one attempt at a job, and its states
shared_outboxes.py the outboxes that a member's own threads may have written to
"""
