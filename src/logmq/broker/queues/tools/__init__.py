"""What operators and clients do with one queue, other than working on its jobs.

admin.py              what every tool needs: a state that is up to date, and the lists that have the jobs
reports.py            the counts, partitions, workers and problems of a queue
listing.py            the jobs in one state
keys.py               the exclusive keys for which the most jobs wait
waiting.py            waits until jobs have finished or failed
changing.py           retries and cancels jobs
tree_retries.py       retries the failed members of a tree
duplicates.py         what those two mean for a duplicate
tree_roots.py         the task and the arguments of a tree's root
tree_waits.py         why the pending members of a tree do not start
overtaking.py         whether a retry would run an event after later events of its key
chosen_jobs.py        the jobs in some states, noted before any of them is changed
search_logs.py        reads a log backwards for a search, a block at a time
search_unfinished.py  does so for the unfinished jobs of a partition
search_records.py     does so for the records of jobs that have ended
selection.py          the criteria of a search
argument_filter.py    one of them: the exact value of an argument
prefilter.py          rules out jobs by their bytes, so that a search decodes few
needle.py             the literal for which the prefilter looks
failures.py           groups failed jobs by their causes
task_history.py       sums up attempts for charts
arguments.py          the arguments of a job as text

In this package, `index` is the number of a partition. A call of `queue.topic()` whose result is not used raises an
error if the queue was closed, or its topic deleted, during a wait. `queue.advance()` expires locks and makes due jobs
ready. NEVER is the largest integer, and also stands for "no limit".

Users see the states `delayed` and `waiting` (for a parent, a key or a place). A queue holds the jobs of both as
`JobState.DELAYED`. `held_as` converts the users' states to the queue's, and `tells_waiting_apart` says whether only one
of those two is wanted. A partition's `failed` has only the failed jobs without a dead letter; `buried` has the others.

A job's *record* says how an attempt has ended. It is *unmoved* until it has gone from the queue's state to the results
topic. A *cell* sums up the attempts of one task, release and chain of causes in one interval of time. The *announced*
parameters are those that workers have declared to be secret.
"""
