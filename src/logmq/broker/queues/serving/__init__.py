"""A queue with all its parts.

Throughout, `index` is the index of a partition, and `state.occupied` has the partitions that may have jobs.
`logs.alone` is True on a single broker. `Queue.topic` raises if the queue was closed, or its topic replaced.

A *handout* collects the jobs for one response. A `Selection` has the messages that were read for some jobs: `found` has
their offsets, and `is_full` says that the size limit has left some out. A worker is *registered* with a queue while it
has a stream, even if it is busy. `queue.wake` wakes waiting workers for the jobs that can start.

served.py          puts the parts together

From ready jobs to a worker's response:

from_memory.py     the quick way, for jobs whose messages are in memory
taking.py          a take, which may wait for a read or a commit
prefetching.py     jobs for which the worker has no free slot yet
read_ahead.py      reads the topic for a batch or for prefetching
lock_messages.py   reads the messages of a new lock
handout.py         the jobs that one take has collected
reservation.py     jobs that share the commit of their worker's outcomes
polls.py           long polls, which keep their turns between requests

What a queue observes:

unknown_tasks.py   the jobs whose tasks the workers lack
release_points.py  how far retention may delete the queue's topics
attendance.py      for how long it has had no worker
senders.py         whether an acknowledgement can share the commit of the next task
history.py         done and failed attempts over time
"""
