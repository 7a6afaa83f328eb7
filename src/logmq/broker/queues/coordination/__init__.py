"""The queues that this broker coordinates.

    coordinator.py        those of one partition of the internal topic: loading, creating, long polls
    recovery.py           fits a loaded queue to a topic and a Meta that may be lost, older or newer
    parent_keeper.py      keeps the results that the children of a group still need
    outbox_wait.py        waits for the children that may be stuck in the group's outboxes
    duplicate_keeper.py   keeps the records of duplicates for as long as their originals are known

Until a queue is served, it has no listeners, and the first two modules write to the state log themselves.
"""
