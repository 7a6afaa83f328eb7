"""One queue at work. Every decision is made and applied without an `await` in between.

Throughout, `index` is the index of a partition, and `jobs` is usually that partition's `PartitionState`.
`state.occupied` has the partitions that may have jobs. NEVER is the largest integer, and also stands for "no limit".
Many conditions begin with a test such as `jobs.deadlines.count`, which only saves work while that list is empty.

queue.py holds the state and the parts together. These hand jobs out:

    workers.py            the workers that wait, and which of them to wake
    capacity.py           how many jobs the limits allow to start
    choosing.py           which ready jobs start next
    locking.py            locks those jobs for a worker
    taken.py              what the worker receives
    locks.py              makes, renews and expires locks
    timer.py              makes due jobs ready, and drops jobs at their deadlines
    unfit_jobs.py         parks the jobs that a worker cannot run
    unreadable_jobs.py    sets the jobs aside whose messages cannot be read

These end attempts:

    acknowledgements.py   checks a worker's acknowledgement
    outcomes.py           decides what becomes of a job when an attempt ends
    runs.py               saves bookmarks, and counts the runs that use no attempt
    deadly_jobs.py        slows the jobs down that are never skipped, and keep killing their workers
    computed_keys.py      sends a job to the gate with the keys that its worker has computed
    owner.py              applies and stores each change, and tells the listeners

What it keeps beside its state:

    recorder.py           makes the record of each attempt that ends
    counts.py             counts the ends of jobs
    cancelled_jobs.py     the jobs that were cancelled lately, and who still runs them
    job_states.py         tells the state of one job
    progress.py           what running jobs have reported, in a limited amount of memory
    demand.py             the workers that wait, each with its credit
    prefetch.py           chooses the jobs that a worker may hold in advance
    batches.py            chooses the jobs that go to a handler together
    batch_filling.py      tells whether a batch could still grow
    batch_timing.py       tells how long a batch has to wait
    batch_failures.py     splits failed batches, and slows down while all of them fail
    parking.py            keeps jobs from the workers whose code cannot run them
    refusals.py           what workers have said that they cannot run
    rate.py               limits the jobs that start per second
    key_rates.py          does so for each key of a limit
    key_pauses.py         the keys of limits that jobs have paused; pausing.py stores and ends their pauses
    limit_numbers.py      the places and the rate of a job, with the overrides of operators
    background.py         background work whose failure is noticed
    steps.py              how much is done in one turn of the event loop
    holds.py              keeps retention and compaction from deleting what queues still need

Jobs that share a key:

    key_lines.py          the lines behind keys, for key order and for the gate
    busy_key.py           what the gate reports about a key for which jobs wait
    key_order.py          the chains of jobs with one message key, of which only the first may run
    chains.py             keeps the other jobs of each chain blocked
    followers.py          keeps the order while one worker holds several of them

What queues share:

    group.py              all that they use of their group's gate and trees
    context.py            all that they use of the rest of the broker
    users.py              the rights and quotas that apply to dead letters
    index_tables.py       the cache of records/job_index.py
"""
