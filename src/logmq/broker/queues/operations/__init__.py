"""What protocols call. It works on any broker of a cluster, and is routed to the group's coordinator.

queues.py          starts and stops the queues; the operations that inspect and change them
workers.py         the operations of workers
search.py          searches the jobs of several queues, and retries or cancels those that match
matches.py         the jobs that a search has found for such a change
failures.py        the failures and the activity of several queues
trees.py           shows, cancels and retries trees of jobs
job_watcher.py     the jobs that one client waits for
pending_work.py    the disk space that unfinished jobs will need
preconditions.py   what an operation checks first
ack_checks.py      checks the arguments of acknowledgements
"""
