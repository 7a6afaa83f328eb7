"""The queues that this broker coordinates.

    coordinator.py        those of one partition of the internal topic: loading, creating, long polls
    roster.py             knows which of them have anything to do
    recovery.py           fits a loaded queue to a topic and a Meta that may be lost, older or newer
    parent_keeper.py      keeps the results that the children of a group still need
    outbox_wait.py        waits for the children that may be stuck in the group's outboxes
    duplicate_keeper.py   keeps the records of duplicates for as long as their originals are known

Until a queue is served, it has no listeners, and coordinator.py and recovery.py write to the state log themselves.
"""
