"""Jobs that wait for other jobs.

A *source* is one partition of one queue. A `key` is the hash of an exclusive key, or of a limit with a job's key.
The fact `cleared` has the exclusive key of each cleared job, and `limit_keys` the key and the places of its limit.
A job that waits for a place may already hold its exclusive key, which the fact `kept_keys` then says.
A *message key* is neither of those: it is the key of the job's message, by which key order forms its chains.
A queue is *served* if it has a worker and is not paused.

gate.py              listens to the queues of a group
rounds.py            runs the steps in the background
gated_jobs.py        tells the tools what the jobs wait for
conditions.py        the steps through which each job passes; a new condition goes here
dependencies.py      a job waits for its parents, and for the trees of those that are roots
parent_watch.py      learns how parents end; verdicts.py says what that means for their children
uniqueness.py        equal calls are merged
keys_and_places.py   a job waits until it is due, then for its exclusive key, and then for a place in its limit
exclusion.py         exclusive keys
limits.py            the places of limits
lines.py             the jobs that wait for keys and that hold keys, for those two
busy_keys.py         the longest of those lines, for the tools
unblocking.py        starts the lending of keys and places, and the searches for deadlocks
deadlocks.py         a child lets a job with its message key go first if it waits for that job
tree_cycles.py       a member fails if it waits for its own tree
jobs.py              where a job is, and what its message asks for
"""
