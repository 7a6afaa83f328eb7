"""The queues that this broker coordinates.

    coordinator.py   those of one partition of the internal topic: loading, creating, long polls
    recovery.py      fits a loaded queue to a topic and a Meta that may be lost, older or newer

Until a queue is served, it has no listeners, and these two modules write to the state log themselves.
"""
