"""Work queues. A queue is one group's state for one topic: which of its messages are still to be done, and by whom.

                  delayed ----> ready ----> running ----> done
                     ^            ^           | |
                     +------------+-----------+ +-------> dead letter
                       retried, or the lock expired        rejected, or no attempts left

All queues of a group belong to one broker, the leader of the group's partition of `__share_group_state`. A queue keeps
only offsets; the messages stay in their topic, and are read when a worker takes them. `wire/jobs.py` has what
workers and tools send and receive.

Besides the manual's states, the code needs these words:

    change, fact   A *change* is one stored step of a queue's state. A *fact* is a list of something that is known about
                   some jobs, such as their priorities. Every list of jobs has entries of (offset, value, attempts).
    version        A number that grows when a queue is created, or its cursor is set, as by a seek. In another version
                   of the queue, the same offset may be another job, or a job that runs again.
    cursor, gap    The queue has read its topic up to the *cursor*, except for *gaps* that it skipped for an urgent job.
    zone           A range of unread messages that has been searched for its highest priority.
    unstable       A job behind an open transaction, which the queue cannot enter yet.
    conditional    A job with *conditions*: parents, a unique key, an exclusive key or a limit. The fact `conditional`
                   lists such a job also after it has passed the gate. A job with parents is their *child*.
    gated, cleared A job with conditions is *gated* until it may run. It is *cleared* once its parents have ended and it
                   is no duplicate; then it needs only its exclusive key and a place in its limit.
                   In a change, a gated job also counts as delayed.
    place          A limit admits only so many jobs of each key at once. Each of those has a *place*.
    line, holder   Cleared jobs wait in *line* for a key or a place. The jobs that have them are its *holders*.
    chain, blocked With key order, the jobs of one message key form a *chain*. All but the first are *blocked*, or, if
                   they were prefetched with it, its *followers*.
                   `chains.orders` has the chains by partition, and is None while the queue keeps none.
    paced          A job that has its place, but has to wait for the rate of its key.
    parked         A job that some worker's code could not run, and that is kept for a worker with other code.
    set aside      A job whose message cannot be read at the moment.
    buried         A failed job whose dead letter is stored. If it is retried, it is *revived*, and its letter can
                   *stand in* for a message that retention has deleted.
    bundle         Copies of some *old* messages that are still needed, in a topic of the queue's own.
    tree, part     A *root* job and all that it has started are the *members* of a *tree*. A *part* is what one queue
                   stores about a tree: its counts of that tree's members.
    lock, token    A *lock* is a worker's hold on some jobs of one partition, and its *token* is its number.
    slot, credit   A worker runs one job or batch in each *slot*. Its *credit* is how many more it may be sent.
    demand, take   A *demand* is a worker that waits for jobs. A *take* is a request that may read or commit for them.
    asleep         A queue without jobs to hand out, at which the streams of workers no longer wait. While it sleeps,
                   `owner.on_activity` is set, and `owner.note_activity` wakes it up.
    turn, step     Long work is done in *steps*, and other clients get their *turn* of the event loop in between.
                   Workers, partitions and the keys of limits also *take turns*: they are served in rotation.

In a list of waiting jobs, the value is the time at which a job is or was due, and the attempts are those it has used.
`get` returns a job's entry or None, and `front` the offsets and the attempts of the first jobs. `wake_ms` is when the
first job may be due, and `pop_due` removes only some of the due jobs, so it is called in a loop. A partition's
`most_urgent` returns the highest priority among its ready jobs, and the list of those that have it.

Each package imports only from those below it, and lists its modules in its own docstring:

    operations/     what protocols call, on any broker of a cluster
    coordination/   loads, creates and deletes the queues that this broker has, and serves their workers
    tools/          reports, lists, searches, retries and cancels jobs
    gate/           holds back jobs that wait for other jobs: parents, unique keys and exclusive keys
    lookup/         finds a job, and says what has become of it
    trees/          counts all the jobs that a root job has started, and decides when they have ended
    serving/        a queue with all the parts below; from ready jobs to a worker's response
    bundles/        copies old messages aside, so that retention can go on
    records/        moves results and records to their topic, and indexes it
    letters/        moves failed jobs to their dead-letter topic
    intake/         follows the topic, and enters its messages as jobs
    core/           one queue at work: locks, timers, outcomes, and the owner of the state
    messages/       reads the messages of jobs      storing/   the state log and its rows
    state/          the state, its changes, and the effect of each, without I/O

An acknowledgement goes straight down:

    operations/workers.py         checks its arguments, and routes it to the group's coordinator
    coordination/acks.py          finds the queue, and afterwards waits for the commit
    core/acknowledgements.py      checks that the worker holds the job
    core/outcomes.py              decides on a change, such as `Finished` or `Requeued`
    core/owner.py                 has storing/state_log.py apply and store the change, and tells the listeners

A worker that is connected to the coordinator enters by `acknowledge_here`, which gets a callback from the commit
instead of waiting for it. That callback returns the worker's credit, which serving/from_memory.py may use.

The listeners are the counts, the queue itself (key order, timers, those who wait for the job), the gate, the dead
letters and the results. Search for `owner.after` and `owner.before` to find them.
"""
