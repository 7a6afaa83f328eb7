"""What protocols call. It works on any broker of a cluster, and is routed to the group's coordinator.

queues.py          starts and stops the queues; the operations that inspect and change them
workers.py         the operations of workers
search.py          searches the jobs of several queues, and retries or cancels those of a task
job_watcher.py     the jobs that one client waits for
preconditions.py   what an operation checks first
ack_checks.py      checks the arguments of acknowledgements
"""
