"""What protocols call. It works on any broker of a cluster, and is routed to the group's coordinator.

queues.py          starts and stops the queues, and offers all operations
workers.py         the operations of workers
changes.py         creates, pauses, moves and deletes queues; retries or cancels the jobs of one queue
reports.py         the counts, the history and the busiest keys of queues
job_lookups.py     lists jobs, finds them by id or uuid, and waits for their ends
search.py          searches the jobs of several queues
search_cursors.py  the cursors of those searches
bulk_changes.py    retries or cancels the jobs that match a search
matches.py         the jobs that a search has found for such a change
failures.py        the failures and the activity of several queues
trees.py           shows, cancels and retries trees of jobs
job_watcher.py     the jobs that one client waits for
pacing.py          makes a producer of very many jobs with conditions wait for their queues
pending_work.py    the disk space that unfinished jobs will need
release_points.py  how far the queues of all brokers have released a topic, for retention
settings.py        the settings in force for each queue
local_queues.py    finds the queues that this broker coordinates
preconditions.py   what an operation checks first
ack_checks.py      checks the arguments of acknowledgements

A method with `@routed` runs on the coordinator of the group in its first argument, whichever broker it is called on.
With `once=True`, the call is not repeated if its outcome is unknown. Other brokers can call a method with `@served`.
`logs.alone` is True on a single broker, which has no router.
A bare call of `Queue.topic` is a check: it raises if the queue was closed, or its topic replaced.

`coordinators.of(group)` is the coordinator here that has the group's queues. The coordinators are *open* once the state
log's topic exists and this broker has begun to load its partitions. The *registry* lists the queues of all brokers;
in a cluster, this broker's copy of it may be a moment behind.
"""
