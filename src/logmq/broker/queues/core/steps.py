"""How much a queue does in one turn of the event loop, before other clients are served."""

JOBS_PER_STEP = 2_000
"""Jobs that are moved before other clients get their turn, in some 10 ms."""
LOCK_WEIGHT = 10
"""Ending a lock takes as long as retrying this many of its jobs."""
