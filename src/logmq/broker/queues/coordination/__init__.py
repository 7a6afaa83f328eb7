"""The queues that this broker coordinates.

    coordinator.py        those of one partition of the internal topic, with the parts below
    directory.py          finds them by group and topic
    group.py              the gate and the trees that the queues of a group share
    loading.py            loads them
    life_cycle.py         creates, pauses, moves and deletes them
    entries.py            keeps their entries in Meta up to date
    takes.py              gives their jobs to workers, and lets workers wait
    collecting.py         collects the ready jobs for one take
    acks.py               applies acknowledgements
    job_changes.py        retries and cancels jobs
    copy_deletion.py      deletes their copies of the messages that a user deletes
    tidying.py            their periodic work
    roster.py             knows which of them have anything to do
    recovery.py           fits a loaded queue to a topic and a Meta that may be lost, older or newer
    parent_keeper.py      keeps the results that the children of a group still need
    outbox_wait.py        waits for the children that may be stuck in the group's outboxes
    duplicate_keeper.py   keeps the records of duplicates for as long as their originals are known

Until a queue is served, it has no listeners, and the modules here write to the state log themselves.

*Meta* is the broker's store of metadata. Its *registry* has an *entry* for each queue, apart from the queue's state in
the state log. `logs.alone` is True on a single broker. A bare call of `Queue.topic` is a check: it raises if the queue
was closed, or its topic replaced. `Queue.advance` expires locks and makes due jobs ready, so that what follows sees the
present state. `Queue.wake` lets a waiting worker look for jobs.
"""
